package console

// This file streams the progress of a command to the browser. Three goroutines feed a
// commandWatcher: with the command's events, with the hosts that are offline, and with the output of
// running hosts. The page gets no individual events, but periodic snapshots, in which hosts with the
// same result and output form one group.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

// These limits keep a snapshot's size independent of the number of hosts.
const (
	commandPageSize    = 20      // groups, failures and warnings
	commandGroupOutput = 4 << 10 // bytes of each stream
	commandMaxSet      = 1000    // characters of a node set or a reason
	commandLiveHosts   = 200

	commandInterval        = 250 * time.Millisecond // minimum time between snapshots
	commandOfflineInterval = 5 * time.Second
)

type commandWatchRequest struct {
	ID   fleet.CommandID
	Page int    // zero-based page of Groups
	Host string // the name or ID of the only host whose live output is wanted
}

func commandHostsOf(names []string) hostSet { return hostSetOf(names, commandMaxSet) }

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
}

// A commandWatcher collects a command's events.
type commandWatcher struct {
	mu      sync.Mutex // guards what follows
	answers *run.Answers
	live    *run.Live
	offline map[fleet.NodeID]bool
	changed bool
}

func (w *commandWatcher) update(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
	w.changed = true
}

func (w *commandWatcher) add(e fleet.WatchEvent) error {
	if e.Invocation != nil {
		run.Shorten(e.Invocation, commandGroupOutput)
	}
	w.update(func() { w.answers.Add(e) })
	return nil
}

// commandWatch sends snapshots of a command until it has ended.
func commandWatch(ctx context.Context, c *caller, req commandWatchRequest, send func(commandSnapshot) error) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	w := &commandWatcher{
		answers: run.NewAnswers(req.ID),
		live:    &run.Live{Command: req.ID, MaxHosts: commandLiveHosts, Keep: commandGroupOutput},
	}
	if req.Host != "" {
		w.live.Keep = commandMaxOutput
	}

	ended := make(chan error, 1)
	tasks.Go(func() {
		watch := fleet.WatchCommandRequest{CommandId: req.ID, Output: true}
		onOldVoter := func() {} // called only if live output is requested
		ended <- run.Watch(ctx, c.api, watch, onOldVoter, w.add)
	})
	tasks.Go(func() { w.findOffline(ctx, c, req.ID) })
	tasks.Go(func() { w.followOutput(ctx, c, req.Host) })

	pause := commandInterval
	for done := false; !done; {
		select {
		case err := <-ended:
			if err != nil {
				return err
			}
			done = true // the final snapshot must still be sent
		case <-time.After(pause):
		}

		began := time.Now()
		if s, ok := w.snapshot(req.Page); ok {
			if err := send(s); err != nil {
				return err
			}
		}
		// Spend at most a fifth of the time on snapshots, however large the command is.
		pause = max(commandInterval, 4*time.Since(began))
	}
	return nil
}

// followOutput keeps w.live on the running hosts until ctx is done.
func (w *commandWatcher) followOutput(ctx context.Context, c *caller, host string) {
	defer w.live.Stop()

	markChanged := func() { w.update(func() {}) }

	pause := commandInterval
	for sleep.For(ctx, pause) {
		w.mu.Lock()
		running := w.runningHostsLocked(host)
		// Wait longer for a large command, because each new watch lists all targets.
		pause = 2*commandInterval + time.Duration(w.answers.Counts.TargetCount)*time.Millisecond
		w.mu.Unlock()

		slices.SortFunc(running, func(x, y fleet.InvocationEvent) int { return nodeset.Compare(x.Name, y.Name) })
		w.live.Follow(ctx, c.api, running, markChanged)
	}
}

// runningHostsLocked returns the invocations that are running. If host is not empty, it returns
// only those on a host with that name or ID.
func (w *commandWatcher) runningHostsLocked(host string) (running []fleet.InvocationEvent) {
	for _, invocation := range w.answers.Open {
		selected := host == "" || host == invocation.Name || host == string(invocation.InstanceId)
		if selected && isRunning(invocation) {
			running = append(running, invocation)
		}
	}
	return running
}

func isRunning(i fleet.InvocationEvent) bool {
	return i.Status == "InProgress" || i.Status == "Cancelling"
}

// findOffline polls for offline hosts until ctx is done. It also looks up the names of targets
// that have not accepted the command, because those produce no events.
func (w *commandWatcher) findOffline(ctx context.Context, c *caller, id fleet.CommandID) {
	for pause := time.Second; sleep.For(ctx, pause); pause = commandOfflineInterval {
		if w.hasUnnamedTargets() {
			pending := run.Pending(ctx, c.api, id)
			w.update(func() { w.answers.Expected = pending })
		}

		offline, err := c.offlineHosts(ctx)
		if fleet.KindOf(err) == fleet.Denied {
			return // every repetition would add a denial to the audit trail
		}
		if err == nil {
			w.update(func() { w.offline = offline })
		}
	}
}

// hasUnnamedTargets reports whether the names of some targets are not known yet.
func (w *commandWatcher) hasUnnamedTargets() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	named := len(w.answers.Final) + len(w.answers.Open) + len(w.answers.Undelivered())
	return w.answers.Counts.TargetCount > named
}

// offlineHosts returns the IDs of the hosts that are not online. It uses the cached list of
// the Hosts page, so that both views agree. A direct query would not work as well: the
// stream's client needs a quorum, and a lookup by ID fails if any of the hosts was removed.
func (u *user) offlineHosts(ctx context.Context) (map[fleet.NodeID]bool, error) {
	offline := map[fleet.NodeID]bool{}
	collect := read("", func(ctx context.Context, c *caller, _ none) (none, error) {
		nodes, err := c.allHosts(ctx)
		for _, n := range nodes {
			if n.PingStatus != fleet.PingOnline {
				offline[n.InstanceId] = true
			}
		}
		return none{}, err
	})

	// Without a quorum, a read route falls back to one voter's copy of the state. collect is served
	// as such a route, with an empty request, only to get that fallback.
	_, err := u.serve(ctx, collect, []byte("{}"))
	return offline, err
}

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
	const exact = true // truncated outputs do not share a group merely because they begin alike
	for _, group := range answers.Groups(nil, exact) {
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
