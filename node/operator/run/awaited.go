package run

// This file finds out which hosts a command is waiting for, and why. A front end asks for that with
// WithWaitNotices, and then hears about every long wait below that context.

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/targets"
)

// A WaitCause is why a host has no result yet.
type WaitCause string

// Causes of waiting, as users read them.
const (
	CauseOffline    WaitCause = "no recent heartbeat"
	CauseNotReached WaitCause = "not reached yet"
	CauseStarting   WaitCause = "not started yet"
	CauseRunning    WaitCause = "running"
	CauseCancelling WaitCause = "cancelling"
	CauseQueued     WaitCause = "queued behind other hosts"
	CauseUnfinished WaitCause = "not finished yet" // for more than maxExplained hosts
)

// Awaited is a group of hosts that a command waits for.
type Awaited struct {
	Cause WaitCause
	Count int
	Names []string  // sorted; nil with CauseUnfinished
	Until time.Time // when the last of them times out, in fleet time; zero if that is unknown
}

// maxExplained is the most unfinished hosts whose states are read to explain a wait.
const maxExplained = 1000

// FindAwaited returns the unfinished hosts of a command, grouped by cause.
func FindAwaited(ctx context.Context, api *client.Client, id fleet.CommandID) ([]Awaited, error) {
	c, err := Get(ctx, api, id)
	if err != nil {
		return nil, err
	}
	if unfinished := c.TargetCount - c.CompletedCount; unfinished > maxExplained {
		return []Awaited{{Cause: CauseUnfinished, Count: unfinished}}, nil
	}

	open, err := readUnfinished(ctx, api, id)
	if err != nil {
		return nil, err
	}
	names := map[fleet.NodeID]string{}
	for node, i := range open {
		names[node] = cmp.Or(i.Name, string(node))
	}
	const oneMissIsEnough = true
	offline, _ := targets.Offline(ctx, api, names, oneMissIsEnough) //nolint:errcheck // the caller may not be allowed to list hosts

	groups := map[WaitCause]Awaited{}
	for node, i := range open {
		cause := causeOf(&i)
		if _, isOffline := offline[node]; isOffline {
			cause = CauseOffline
		}

		group := groups[cause]
		group.Cause = cause
		group.Count++
		group.Names = append(group.Names, names[node])
		if deadline := time.Unix(0, i.Deadline.Nanos()); i.Deadline != 0 && deadline.After(group.Until) {
			group.Until = deadline
		}
		groups[cause] = group
	}

	for _, group := range groups {
		slices.Sort(group.Names)
	}
	return slices.SortedFunc(maps.Values(groups), func(a, b Awaited) int { return cmp.Compare(a.Cause, b.Cause) }), nil
}

// readUnfinished returns the states of the hosts that have no result.
func readUnfinished(ctx context.Context, api *client.Client, id fleet.CommandID) (map[fleet.NodeID]fleet.InvocationEvent, error) {
	a := NewAnswers(id)
	err := api.Watch(ctx, fleet.WatchCommandRequest{CommandId: id}, func(ev fleet.WatchEvent) error {
		a.Add(ev)
		if ev.Command != nil { // the counters follow the state of each host
			return errSeenEnough
		}
		return nil
	})
	if err != nil && !errors.Is(err, errSeenEnough) {
		return nil, err
	}
	if len(a.Open)+len(a.Final) >= a.Counts.TargetCount {
		return a.Open, nil
	}

	// A watch has no event for a pending host.
	for node, name := range Pending(ctx, api, id) {
		if _, known := a.Open[node]; !known {
			a.Open[node] = fleet.InvocationEvent{Name: name, StatusDetails: fleet.Pending.Details(), Deadline: a.Counts.GivenUp}
		}
	}
	return a.Open, nil
}

func causeOf(i *fleet.InvocationEvent) WaitCause {
	switch i.StatusDetails {
	case fleet.Pending.Details():
		return CauseNotReached
	case fleet.Staged.Details():
		return CauseQueued
	case fleet.Released.Details():
		return CauseStarting
	case fleet.InProgress.Details():
		return CauseRunning
	}
	return CauseCancelling
}

// WaitNotices says how a front end wants to hear about long waits.
type WaitNotices struct {
	After time.Duration // how long a command runs before the first notice

	// Notify receives the unfinished hosts of a command, and does so again at growing intervals. It is
	// called from another goroutine, but not after the wait has returned.
	Notify func(fleet.CommandID, []Awaited)
}

type waitNoticesKey struct{}

// WithWaitNotices returns a context in which Wait, Each and executions.Wait explain long waits.
func WithWaitNotices(ctx context.Context, n WaitNotices) context.Context {
	return context.WithValue(ctx, waitNoticesKey{}, n)
}

// noticesOf returns the zero value if ctx asks for no notices.
func noticesOf(ctx context.Context) WaitNotices {
	notices, _ := ctx.Value(waitNoticesKey{}).(WaitNotices)
	return notices
}

// The time between notices doubles up to slowestNotice. That is enough to notice an offline host
// within a minute.
const slowestNotice = 24 * time.Second

// ExplainWait sends the notices that ctx asks for about a command, until stop is called.
func ExplainWait(ctx context.Context, api *client.Client, id fleet.CommandID) (stop func()) {
	notices := noticesOf(ctx)
	if notices.After == 0 {
		return func() {}
	}

	ctx, cancel := context.WithCancel(ctx)
	var explaining sync.WaitGroup
	explaining.Go(func() {
		backoff := sleep.Backoff{First: notices.After, Max: slowestNotice}
		for backoff.Wait(ctx) {
			// The wait itself reports a lasting failure.
			if awaited, err := FindAwaited(ctx, api, id); err == nil && len(awaited) > 0 && ctx.Err() == nil {
				notices.Notify(id, awaited)
			}
		}
	})
	return func() {
		cancel()
		explaining.Wait()
	}
}
