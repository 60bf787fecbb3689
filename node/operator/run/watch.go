package run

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

// Present returns the answers that a command has by now, without waiting for more.
func Present(ctx context.Context, api *client.Client, id fleet.CommandID) (*Answers, error) {
	a := NewAnswers(id)
	// The present state of each target comes first, and then the counters.
	err := api.Watch(ctx, fleet.WatchCommandRequest{CommandId: id, Output: true}, func(ev fleet.WatchEvent) error {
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

// errSeenEnough ends a watch; no other attempt would show more.
var errSeenEnough = fleet.Errorf(fleet.Invalid, "the present state has been seen")

// Watch follows a command. If the voter's release has no live output, it calls older
// and continues with the output of finished hosts.
func Watch(ctx context.Context, api *client.Client, req fleet.WatchCommandRequest, older func(), f func(fleet.WatchEvent) error) error {
	err := api.Watch(ctx, req, f)
	var told *fleet.Error
	if req.Live == nil || !errors.As(err, &told) || told.Code != "ValidationException" {
		return err
	}
	older()
	req.Live, req.Output = nil, true
	return api.Watch(ctx, req, f)
}

// ReachBy returns the time until which a host can still accept a command.
func ReachBy(c fleet.CommandEvent) time.Time { return time.Unix(0, c.GivenUp.Nanos()).Add(-entry.Skew) }

// cancelNotice is how long a cancel may take before the wait is explained.
const cancelNotice = 3 * time.Second

// AwaitCancelled waits until a command has ended on these hosts, or on all. If that takes
// long, it calls slow once with the hosts that it is waiting for.
func AwaitCancelled(ctx context.Context, api *client.Client, id fleet.CommandID, nodes []fleet.NodeID, slow func(missing []string)) error {
	over := errors.New("over")
	waiting := map[fleet.NodeID]bool{}
	for _, n := range nodes {
		waiting[n] = true
	}
	var mu sync.Mutex // guards a
	a := NewAnswers(id)
	var notice sync.WaitGroup
	defer notice.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	notice.Go(func() {
		if sleep.For(ctx, cancelNotice) {
			mu.Lock()
			defer mu.Unlock()
			slow(a.Missing())
		}
	})
	err := api.Watch(ctx, fleet.WatchCommandRequest{CommandId: id}, func(ev fleet.WatchEvent) error {
		mu.Lock()
		defer mu.Unlock()
		if i := ev.Invocation; i != nil && (len(nodes) == 0 || waiting[i.InstanceId]) {
			a.Add(ev)
		}
		if ev.Invocation != nil && ev.Invocation.Final {
			delete(waiting, ev.Invocation.InstanceId)
		}
		if len(nodes) > 0 && len(waiting) == 0 {
			return over
		}
		return nil
	})
	if errors.Is(err, over) {
		return nil
	}
	return err
}
