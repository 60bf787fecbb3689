package console

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
)

// These limits keep a snapshot's size independent of the number of hosts.
const (
	commandPageSize    = 20      // groups, failures and warnings
	commandGroupOutput = 4 << 10 // bytes of each stream
	commandMaxSet      = 1000    // characters of a node set or a reason
	commandLastLines   = 8

	commandInterval        = 250 * time.Millisecond // minimum time between snapshots
	commandOfflineInterval = 5 * time.Second
)

type commandWatchRequest struct {
	ID   fleet.CommandID
	Page int // zero-based page of Groups
}

func commandHostsOf(names []string) hostSet { return hostSetOf(names, commandMaxSet) }

type commandSnapshot struct {
	Counts     fleet.CommandEvent
	Totals     string
	States     []commandState
	Unfinished hostSet
	LastLines  []commandLine
	Warnings   []commandFailure // warnings from hosts that succeeded

	Failures     []commandFailure
	FailureCount int

	Groups []commandGroup // the failed ones first
	Paging paging
}

type commandState struct {
	hostSet
	State string // an invocation's StatusDetails, or Offline
}

type commandLine struct{ Host, Line string }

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
	w.update(func() {
		if w.answers.Add(e); e.Output != nil {
			w.answers.RecordOutput(e.Output)
		}
	})
	return nil
}

// commandWatch sends snapshots of a command until it has ended.
func commandWatch(ctx context.Context, c *caller, req commandWatchRequest, send func(commandSnapshot) error) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w := &commandWatcher{answers: run.NewAnswers(req.ID)}
	ended := make(chan error, 1)
	tasks.Go(func() {
		watch := fleet.WatchCommandRequest{CommandId: req.ID, Output: true, Live: &fleet.LiveOutput{Newest: true}}
		ended <- run.Watch(ctx, c.api, watch, func() {}, w.add)
	})
	tasks.Go(func() { w.findOffline(ctx, c, req.ID) })
	for pause, done := commandInterval, false; !done; {
		select {
		case err := <-ended:
			if done = true; err != nil {
				return err
			}
		case <-time.After(pause):
		}
		began := time.Now()
		if s, ok := w.snapshot(req.Page); ok {
			if err := send(s); err != nil {
				return err
			}
		}
		pause = max(commandInterval, 4*time.Since(began))
	}
	return nil
}

// findOffline polls for offline hosts until ctx is done. It also looks up the names of targets
// that have not accepted the command, because those produce no events.
func (w *commandWatcher) findOffline(ctx context.Context, c *caller, id fleet.CommandID) {
	for pause := time.Second; sleep.For(ctx, pause); pause = commandOfflineInterval {
		w.mu.Lock()
		a := w.answers
		unnamed := a.Counts.TargetCount > len(a.Final)+len(a.Open)+len(a.Undelivered())
		w.mu.Unlock()
		if unnamed {
			pending := run.Pending(ctx, c.api, id)
			w.update(func() { a.Expected = pending })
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

// offlineHosts returns the IDs of the hosts that are not online. It uses the cached list of
// the Hosts page, so that both views agree. A direct query would not work as well: the
// stream's client needs a quorum, and a lookup by ID fails if any of the hosts was removed.
func (u *user) offlineHosts(ctx context.Context) (map[fleet.NodeID]bool, error) {
	offline := map[fleet.NodeID]bool{}
	_, err := u.serve(ctx, read("", func(ctx context.Context, c *caller, _ none) (none, error) {
		nodes, err := c.allHosts(ctx)
		for _, n := range nodes {
			if n.PingStatus != fleet.PingOnline {
				offline[n.InstanceId] = true
			}
		}
		return none{}, err
	}), []byte("{}"))
	return offline, err
}

// snapshot returns false if nothing has changed, or the first events are still arriving.
func (w *commandWatcher) snapshot(page int) (commandSnapshot, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.answers
	if !w.changed || a.Counts.Status == "" {
		return commandSnapshot{}, false
	}
	w.changed = false
	s := commandSnapshot{Counts: a.Counts, Totals: a.Totals(), States: w.states(), Unfinished: commandHostsOf(a.Missing())}
	s.Unfinished.Count = max(0, a.Counts.TargetCount-len(a.Final))

	active := slices.SortedFunc(maps.Values(a.Active), func(x, y *run.Activity) int { return nodeset.Compare(x.Name, y.Name) })
	for _, n := range active {
		if n.Line != "" && len(s.LastLines) < commandLastLines {
			s.LastLines = append(s.LastLines, commandLine{n.Name, clip(run.Plain(n.Line), commandMaxLine)})
		}
	}
	failures := a.Failures()
	s.FailureCount = len(failures)
	for _, f := range first(failures, commandPageSize) {
		s.Failures = append(s.Failures, commandFailure{commandHostsOf(f.Hosts), f.State, f.Outcome, clip(fleet.PlainReason(f.Reason), commandMaxSet), f.Remedy})
	}
	remarks := a.Remarks()
	for _, reason := range first(slices.Sorted(maps.Keys(remarks)), commandPageSize) {
		s.Warnings = append(s.Warnings, commandFailure{hostSet: commandHostsOf(remarks[reason]), Reason: clip(reason, commandMaxSet)})
	}

	var failed, succeeded []run.Group
	for _, g := range a.Groups(nil, true) {
		if i := g.Example; i.Status == "Success" {
			succeeded = append(succeeded, g)
		} else if i.OutputError != "" || i.Stdout.Total+i.Stderr.Total > 0 { // a failure without output is listed only in Failures
			failed = append(failed, g)
		}
	}
	var groups []run.Group
	groups, s.Paging = pageOf(slices.Concat(failed, succeeded), page, commandPageSize)
	text := func(o fleet.OutputText) commandText { return commandText{run.Plain(run.Text(o)), o.Truncated, o.Total} }
	for _, g := range groups {
		i := g.Example
		s.Groups = append(s.Groups, commandGroup{
			commandHostsOf(g.Hosts), i.InstanceId, i.Name, i.StatusDetails, run.Outcome(i), i.OutputError, text(i.Stdout), text(i.Stderr),
		})
	}
	return s, true
}

// states returns the hosts by state: finished ones first, and successes first among those.
func (w *commandWatcher) states() (states []commandState) {
	a := w.answers
	pending := fleet.Pending.Details()
	finished, unfinished := map[string][]string{}, map[string][]string{}
	for id, label := range a.Labels() {
		finished[a.Final[id].StatusDetails] = append(finished[a.Final[id].StatusDetails], label)
	}
	unnamed := a.Counts.TargetCount - len(a.Final)
	add := func(id fleet.NodeID, name, state string) {
		if w.offline[id] {
			state = "Offline"
		}
		unfinished[state] = append(unfinished[state], cmp.Or(name, string(id)))
		unnamed--
	}
	for id, i := range a.Open {
		add(id, i.Name, i.StatusDetails)
	}
	for id, name := range a.Undelivered() {
		add(id, name, pending)
	}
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
