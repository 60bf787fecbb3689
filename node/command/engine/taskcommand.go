package engine

// This file builds the command for one step of a task in a maintenance window or rollout. The first
// step goes to the task's canaries, if it has any. The other hosts follow in one command, or in
// several ("rounds") if they do not fit. The argument b holds the task's resolved document and
// parameters.

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/unsealed"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// Defaults, as in "fleet run" and "fleet patch".
const (
	delivery        = entry.PromptDelivery * time.Second
	installDelivery = 10 * time.Minute // a host that crashes resumes the installation within this time
	canaryWatch     = "60"             // seconds
	maxComment      = 100
)

// nextCommand returns the command of a step and its hosts, which are the canaries, the next round
// or all remaining hosts. It marks the step if others must follow.
func (r *taskRun) nextCommand(
	task *fleet.WindowTask, step *fleet.ExecutionStep, b *bound, remaining []*fleet.Node,
) (command *entry.DerivedCommand, hosts []*fleet.Node, err error) {
	canaries, err := r.nextCanaries(task, remaining, b.installs)
	if err != nil {
		return nil, nil, err
	}
	if canaries != nil {
		command, err = r.canaryCommand(task, step, b, canaries, remaining)
		return command, canaries, err
	}

	const forCanaries = false
	earlier := r.tally(task.Name)
	b.req.Comment = r.comment(step)
	setRateControl(task, b, forCanaries, earlier.hosts+len(remaining))

	hosts, command, err = r.nextRound(b, remaining, earlier)
	if err != nil {
		return nil, nil, err
	}
	if len(hosts) < len(remaining) {
		step.Round = earlier.rounds + 1
		step.More = true
	}
	return command, hosts, nil
}

// canaryCommand returns the command for the canaries among a task's hosts. Canaries are never split
// into rounds.
func (r *taskRun) canaryCommand(
	task *fleet.WindowTask, step *fleet.ExecutionStep, b *bound, canaries, hosts []*fleet.Node,
) (*entry.DerivedCommand, error) {
	step.Canaries = len(canaries) < len(hosts) // if all hosts are canaries, no step follows

	limits := *task
	if r.e.Type == fleet.RolloutType { // the canaries start together, as the printed plan shows
		limits.MaxConcurrency = fleet.Unlimited
	}
	if r.areStandIns(task, canaries, hosts) { // a bad change must not reach two voters at once
		limits.MaxConcurrency = "1"
	}

	const forCanaries = true
	r.markRollout(b, forCanaries)
	earlier := r.tally(task.Name)
	b.req.Comment = r.comment(step)
	setRateControl(&limits, b, forCanaries, earlier.hosts+len(canaries))
	return r.commandFor(b, canaries)
}

func (r *taskRun) comment(step *fleet.ExecutionStep) string {
	var text string
	switch {
	case r.association != nil:
		text = fmt.Sprintf("association %s: version %d", r.e.Name, r.e.Version)
	case r.e.Type == fleet.RolloutType:
		text = "rollout " + r.e.ID[:8] + ": " + step.Task
	default:
		text = "window " + r.e.Name + ": " + step.Task
	}
	if step.Canaries {
		text += " (canaries)"
	}
	return text[:min(len(text), maxComment)] // names are ASCII
}

// setRateControl sets the rate control and the delivery time in b's request, from task or the defaults.
// Canaries tolerate no failure.
func setRateControl(task *fleet.WindowTask, b *bound, canaries bool, hosts int) {
	concurrency := fleet.Unlimited
	maxErrors := fleet.Unlimited
	within := delivery
	if b.installs {
		concurrency = "10%"
		maxErrors = "0"
		within = installDelivery
	} else if task.Patch != "" { // a scan
		concurrency = "50"
	}

	req := b.req
	req.MaxConcurrency = cmp.Or(task.MaxConcurrency, concurrency)
	req.MaxErrors = cmp.Or(task.MaxErrors, maxErrors)
	req.TimeoutSeconds = int(cmp.Or(window.Delivery(task), within) / time.Second)

	if canaries {
		req.MaxErrors = "0"
		if strings.HasSuffix(req.MaxConcurrency, "%") {
			req.MaxConcurrency = fleet.Unlimited
		}
		if task.Patch == fleet.PatchInstall && req.Parameters["WatchServices"] == nil {
			req.Parameters["WatchServices"] = []string{canaryWatch}
		}
	}
	if b.installs {
		commandbuild.TakeTurns(req, hosts)
	}
}

// skipsOfflineHosts reports whether the leader may give up on hosts that go offline before they start.
// They apply an association by themselves when they return, unless it is a patch installation.
func (r *run) skipsOfflineHosts(b *bound) bool {
	if r.e.Type == fleet.RolloutType && b.installs && r.Features() >= entry.Level9 {
		return true // someone is waiting for the result, and hosts that were offline at the start are skipped too
	}
	waitsForThem := b.installs || b.req.TimeoutSeconds > entry.PromptDelivery
	return r.association != nil && !waitsForThem
}

// commandFor completes a copy of a request for its hosts.
func (r *run) commandFor(b *bound, hosts []*fleet.Node) (*entry.DerivedCommand, error) {
	if err := checkCount(hosts); err != nil {
		return nil, err
	}

	ids := make([]string, len(hosts))
	views := make([]fleet.NodeView, len(hosts))
	for i, n := range hosts {
		ids[i] = string(n.ID)
		views[i] = fleet.NodeView{InstanceId: n.ID, Labels: n.Labels}
	}

	req := new(*b.req)
	if !b.unsealed && r.Features() >= entry.Level9 {
		req.Parameters = maps.Clone(req.Parameters)
		unsealed.MarkPlain(req.DocumentName, req.Parameters)
	}
	if r.skipsOfflineHosts(b) {
		req.OnOffline = string(fleet.SkipOffline)
	}
	if commandbuild.NeedsBaselines(req) {
		if r.e.Approved != nil && raftfsm.ChangedSince(r.View, "Baseline", r.e.Approved.Index) {
			return nil, errFinal{fleet.Errorf(fleet.Conflict, "a patch baseline changed after the approval")}
		}
		if err := commandbuild.Baselines(req, Baselines(r.View), views); err != nil {
			return nil, err
		}
	}

	seconds, err := document.ExecutionSeconds(b.document, req.Parameters)
	if err != nil {
		return nil, err
	}
	seconds = max(r.withHookTime(seconds), document.MinExecutionSeconds)

	request, err := encodeRequest(*req, ids)
	if err != nil {
		return nil, err
	}
	if size := len(request) + len(b.content); size > entry.MaxDerivedCommand {
		return nil, fleet.Errorf(fleet.TooLarge, "the command and the IDs of its %d hosts total %d bytes; the limit is %d",
			len(hosts), size, entry.MaxDerivedCommand)
	}

	parsed, err := entry.ParseSendCommand(request)
	if err != nil {
		return nil, err
	}
	command := &entry.DerivedCommand{Request: request, Document: b.content, Version: b.version, ExecutionSeconds: uint32(seconds)}
	if err := command.Check(); err != nil {
		return command, err
	}
	return command, raftfsm.MaySend(r.View, r.owner, parsed, r.in.Stamp)
}
