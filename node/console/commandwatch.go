package console

// This file streams the progress of a command to the browser. Three goroutines feed a
// commandWatcher: with the command's events, with the hosts that are offline, and with the output of
// running hosts. The page gets no individual events, but periodic snapshots, in which hosts with the
// same result and output form one group.

import (
	"context"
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
	commandLiveHosts   = 200

	commandInterval        = 250 * time.Millisecond // minimum time between snapshots
	commandOfflineInterval = 5 * time.Second
)

type commandWatchRequest struct {
	ID   fleet.CommandID
	Page int    // zero-based page of Groups
	Host string // the name or ID of the only host whose live output is wanted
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
		ended <- run.Watch(ctx, c.api, req.ID, w.add)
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
