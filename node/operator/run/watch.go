package run

// This file follows a command through a "watch": a stream of events from a voter, which is one of the
// hosts that store the fleet's state. Events report the state of each host and the command's counters.
// The stream lasts until the command ends, so a callback returns an error to stop it earlier.

import (
	"context"
	"errors"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
)

// Watch calls f with each event of a command, including the output of finished hosts, until the command ends.
func Watch(ctx context.Context, api *client.Client, id fleet.CommandID, f func(fleet.WatchEvent) error) error {
	return api.Watch(ctx, fleet.WatchCommandRequest{CommandId: id, Output: true}, f)
}

// Present returns a command's results so far, without waiting for more.
func Present(ctx context.Context, api *client.Client, id fleet.CommandID) (*Answers, error) {
	return fetchResultsSoFar(ctx, api, id, func(*fleet.InvocationEvent) {})
}

// fetchResultsSoFar is Present with a function that reduces each result before it is kept.
func fetchResultsSoFar(ctx context.Context, api *client.Client, id fleet.CommandID, reduce func(*fleet.InvocationEvent)) (*Answers, error) {
	a := NewAnswers(id)

	// A watch first sends the current state of each host, and then the counters in ev.Command. If the
	// command is still running, the watch would then wait for changes, so stop it there.
	err := Watch(ctx, api, id, func(ev fleet.WatchEvent) error {
		if ev.Invocation != nil {
			reduce(ev.Invocation)
		}
		a.Add(ev)
		if ev.Command != nil && !ev.Command.Ended {
			return errSeenEnough
		}
		return nil
	})
	if errors.Is(err, errSeenEnough) {
		err = nil
	}
	return a, err
}

// errSeenEnough stops a watch. Its kind prevents a retry.
var errSeenEnough = fleet.Errorf(fleet.Invalid, "watch stopped after reading the current state")

// ReachBy returns the time until which a host can still accept a command. c.GivenUp is later than
// that, because it allows for clock skew between hosts.
func ReachBy(c fleet.CommandEvent) time.Time { return time.Unix(0, c.GivenUp.Nanos()).Add(-entry.Skew) }

// AwaitCancelled waits until a command has ended on these hosts, or on all. If that takes
// longer than ctx's WaitNotices allow, it calls slow once with the hosts that it is waiting for.
func AwaitCancelled(ctx context.Context, api *client.Client, id fleet.CommandID, nodes []fleet.NodeID, slow func(missing []string)) error {
	w := &cancelWatch{allHosts: len(nodes) == 0, waiting: map[fleet.NodeID]bool{}, answers: NewAnswers(id)}
	for _, n := range nodes {
		w.waiting[n] = true
	}

	// The deferred stop runs before Wait, so a quick cancellation does not wait for the timer.
	var notice sync.WaitGroup
	defer notice.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	notice.Go(func() {
		if after := noticesOf(ctx).After; after != 0 && sleep.For(ctx, after) {
			w.reportMissing(slow)
		}
	})

	err := api.Watch(ctx, fleet.WatchCommandRequest{CommandId: id}, w.record)
	if errors.Is(err, errAllEnded) {
		return nil
	}
	return err
}

// A cancelWatch tracks the hosts that AwaitCancelled waits for.
type cancelWatch struct {
	allHosts bool // if set, waiting is unused

	mu      sync.Mutex // guards the fields below
	waiting map[fleet.NodeID]bool
	answers *Answers
}

// errAllEnded stops a cancelWatch while the command continues on other hosts.
var errAllEnded = errors.New("over")

// record handles one event. It returns errAllEnded once the selected hosts have finished.
func (w *cancelWatch) record(ev fleet.WatchEvent) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if i := ev.Invocation; i != nil {
		if w.allHosts || w.waiting[i.InstanceId] {
			w.answers.Add(ev)
		}
		if i.Final {
			delete(w.waiting, i.InstanceId)
		}
	}

	// The watch ends by itself only when the command has ended on all hosts.
	if !w.allHosts && len(w.waiting) == 0 {
		return errAllEnded
	}
	return nil
}

// reportMissing calls report with the names of the hosts that have not finished.
func (w *cancelWatch) reportMissing(report func(missing []string)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	report(w.answers.Missing())
}
