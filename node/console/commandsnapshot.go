package console

// This file summarizes the progress of a command for the browser, from the events that
// commandwatch.go collects. Hosts with the same result and output form one group, and lists are
// truncated or paged, so the size of a snapshot does not depend on the number of hosts. In
// run.Answers, Final holds the hosts that have finished, and Open those that have reported but not
// finished.

import (
	"cmp"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
)

type commandSnapshot struct {
	Counts     fleet.CommandEvent
	Totals     string
	States     []commandState
	Unfinished hostSet
	Warnings   []commandFailure // warnings from hosts that succeeded

	Failures     []commandFailure
	FailureCount int

	Groups []commandGroup // the failed ones first
	Paging paging

	Live        []commandGroup // the latest output of running hosts, the largest groups first
	Unshown     int            // running hosts that are not in Live
	LiveProblem *problem       `json:",omitempty"`
}

type commandState struct {
	hostSet
	State string // an invocation's StatusDetails, or Offline
}

type commandFailure struct {
	hostSet
	State, Outcome, Reason, Remedy string
}

type commandGroup struct {
	hostSet
	Example                     fleet.NodeID
	Name                        string // name of the Example host
	State, Outcome, OutputError string
	Stdout, Stderr              commandText
	Masked                      bool // the hosts have replaced a secret in the output
}

func commandHostsOf(names []string) hostSet { return hostSetOf(names, commandMaxSet) }

// snapshot returns false if nothing has changed, or the first events are still arriving.
func (w *commandWatcher) snapshot(page int) (commandSnapshot, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	answers := w.answers
	if !w.changed || answers.Counts.Status == "" {
		return commandSnapshot{}, false
	}
	w.changed = false

	s := commandSnapshot{
		Counts:     answers.Counts,
		Totals:     answers.Totals(),
		States:     w.states(),
		Unfinished: commandHostsOf(answers.Missing()),
	}
	// The count includes the targets whose names are not known yet.
	s.Unfinished.Count = max(0, answers.Counts.TargetCount-len(answers.Final))

	live, err := w.live.Groups(answers)
	s.Live = operator.Map(first(live, commandPageSize), commandGroupOf)
	s.LiveProblem = problemOf(err)
	s.Unshown = countUnshown(answers, s.Live)

	s.Failures, s.FailureCount = commandFailuresOf(answers)
	s.Warnings = commandWarningsOf(answers)

	var groups []run.Group
	groups, s.Paging = pageOf(outputGroups(answers), page, commandPageSize)
	s.Groups = operator.Map(groups, commandGroupOf)
	return s, true
}

// countUnshown returns the number of running hosts that are in none of the shown groups.
func countUnshown(answers *run.Answers, shown []commandGroup) int {
	count := 0
	for _, invocation := range answers.Open {
		if isRunning(invocation) {
			count++
		}
	}
	for _, group := range shown {
		count -= group.Count
	}
	return count
}

// commandFailuresOf returns the first page of a command's failures, and their total number.
func commandFailuresOf(answers *run.Answers) (shown []commandFailure, total int) {
	failures := answers.Failures()
	for _, f := range first(failures, commandPageSize) {
		shown = append(shown, commandFailure{
			hostSet: commandHostsOf(f.Hosts),
			State:   f.State,
			Outcome: f.Outcome,
			Reason:  clip(fleet.PlainReason(f.Reason), commandMaxSet),
			Remedy:  f.Remedy,
		})
	}
	return shown, len(failures)
}

// commandWarningsOf returns the first page of the warnings from hosts that succeeded.
func commandWarningsOf(answers *run.Answers) (shown []commandFailure) {
	hostsByReason := answers.Remarks()
	reasons := slices.Sorted(maps.Keys(hostsByReason))
	for _, reason := range first(reasons, commandPageSize) {
		shown = append(shown, commandFailure{
			hostSet: commandHostsOf(hostsByReason[reason]),
			Reason:  clip(reason, commandMaxSet),
		})
	}
	return shown
}

// outputGroups returns the groups of finished hosts, the failed ones first. It omits failures
// without output, which a snapshot lists only in Failures.
func outputGroups(answers *run.Answers) []run.Group {
	var failed, succeeded []run.Group
	for _, group := range answers.Groups(nil) {
		example := group.Example
		switch {
		case example.Status == "Success":
			succeeded = append(succeeded, group)
		case example.OutputError != "", example.Stdout.Total+example.Stderr.Total > 0:
			failed = append(failed, group)
		}
	}
	return slices.Concat(failed, succeeded)
}

func commandGroupOf(g run.Group) commandGroup {
	text := func(o fleet.OutputText) commandText {
		tail := o.End[max(0, len(o.End)-commandGroupOutput):]
		return commandText{Text: run.Plain(run.Text(o)), Cut: o.Truncated, Total: o.Total, End: run.Plain(tail)}
	}

	example := g.Example
	return commandGroup{
		hostSet:     commandHostsOf(g.Hosts),
		Example:     example.InstanceId,
		Name:        example.Name,
		State:       example.StatusDetails,
		Outcome:     run.Outcome(example),
		OutputError: example.OutputError,
		Stdout:      text(example.Stdout),
		Stderr:      text(example.Stderr),
		Masked:      example.Has(fleet.StdoutMasked) || example.Has(fleet.StderrMasked),
	}
}

// states returns the hosts by state: finished ones first, and successes first among those.
func (w *commandWatcher) states() (states []commandState) {
	finished := map[string][]string{}
	for id, label := range w.answers.Labels() {
		state := w.answers.Final[id].StatusDetails
		finished[state] = append(finished[state], label)
	}

	// Targets whose names are not known yet count as pending, so that state needs an entry even
	// if it has no names.
	pending := fleet.Pending.Details()
	unfinished, unnamed := w.unfinishedByState()
	if unnamed > 0 && unfinished[pending] == nil {
		unfinished[pending] = []string{}
	}

	if names := finished["Success"]; names != nil {
		states = append(states, commandState{commandHostsOf(names), "Success"})
		delete(finished, "Success")
	}
	for _, byState := range []map[string][]string{finished, unfinished} {
		for _, state := range slices.Sorted(maps.Keys(byState)) {
			s := commandState{commandHostsOf(byState[state]), state}
			if state == pending {
				s.Count += max(0, unnamed)
			}
			states = append(states, s)
		}
	}
	return states
}

// unfinishedByState returns the names of the unfinished hosts by state, and the number of
// further targets whose names are not known yet.
func (w *commandWatcher) unfinishedByState() (names map[string][]string, unnamed int) {
	names = map[string][]string{}
	add := func(id fleet.NodeID, name, state string) {
		if w.offline[id] {
			state = "Offline"
		}
		names[state] = append(names[state], cmp.Or(name, string(id)))
	}

	for id, invocation := range w.answers.Open {
		add(id, invocation.Name, invocation.StatusDetails)
	}
	undelivered := w.answers.Undelivered()
	for id, name := range undelivered {
		add(id, name, fleet.Pending.Details())
	}

	named := len(w.answers.Final) + len(w.answers.Open) + len(undelivered)
	return names, w.answers.Counts.TargetCount - named
}
