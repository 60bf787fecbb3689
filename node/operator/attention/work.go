package attention

// This file has the items about associations, windows, runbooks and commands.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
)

// addAssociation adds the worst thing that is wrong with an association. excused is the number of its
// unknown hosts that are no problem.
func (r *Report) addAssociation(v fleet.AssociationView, excused int) {
	// An absent host is unknown, which must not hide what it last reported.
	unknown := max(v.Hosts.Unknown-excused, v.Hosts.LastNonCompliant)

	var level Level
	var what string
	switch {
	case v.Hosts.Failed > 0:
		level, what = Severe, "failed on "+operator.Count(v.Hosts.Failed, "host")
	case v.Hosts.Drifted > 0:
		level, what = Warning, "drifted on "+operator.Count(v.Hosts.Drifted, "host")
	case v.Problem != "":
		level, what = Warning, "is blocked"
	case v.Paused:
		level, what = Unknown, "is paused"
	case associations.Busy(&v):
		level, what = Notice, "is being rolled out"
	case !associations.Passed(&v):
		level, what = Warning, "did not pass its rollout"
	case unknown > 0:
		level, what = Unknown, "is unknown on "+operator.Count(unknown, "host")
	default:
		return
	}

	r.add(Item{
		Kind: Association, Level: level, Subject: v.Name,
		Title:  "association " + v.Name + " " + what,
		Detail: v.Problem,
		Remedy: cmp.Or(v.Remedy, "fleet state show "+v.Name),
	})
}

// addRun adds the run of a window or runbook that went wrong. noun is also the name of its CLI command.
func (r *Report) addRun(kind Kind, noun string, run *fleet.ExecutionView, silences warning.Silences) {
	outcome := strings.ToLower(string(run.Status))
	if run.Status == fleet.ExecutionCutOff {
		outcome = "timed out"
	}
	w := warning.RunFailed.With(noun, run.Name, outcome)
	if silences.Hide(w) {
		r.Silenced++
		return
	}

	level := Warning
	if run.Status == fleet.ExecutionFailed || run.Status == fleet.ExecutionMissed {
		level = Severe
	}
	hosts := slices.Concat(run.Failed, run.Offline, run.NotStarted, run.Partial)
	r.add(Item{
		Kind: kind, Level: level, Title: w.Message, Detail: run.Reason, Remedy: w.Remedy,
		Subject: run.Name, WarningCode: w.Code, Hosts: hosts, ID: run.ExecutionId, Time: run.Due,
	})
}

// addCommands adds a notice about failed commands. They do not fail the check: whoever sent one has
// seen its result, a grep without a match fails too, and nothing could clear it.
func (r *Report) addCommands(failed []ssm.Command, more bool) {
	if len(failed) == 0 {
		return
	}

	count := operator.Count(len(failed), "command")
	if more {
		count = "at least " + count
	}
	newest := failed[0]
	r.add(Item{
		Kind: FailedCommands, Level: Notice,
		Title:  fmt.Sprintf("%s failed in the last %.0f hours", count, commandsSpan.Hours()),
		Detail: "the latest is " + cmp.Or(newest.Comment, newest.DocumentName),
		Remedy: "fleet command ls --status Failed",
		ID:     newest.CommandId,
		Time:   fleet.Instant(newest.RequestedDateTime),
	})
}
