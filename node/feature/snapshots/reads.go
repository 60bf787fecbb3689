package snapshots

// Every host of a patch run asks two voters for its snapshot, and each answer needs a linearizable
// read, which costs the leader a round of heartbeats. So a voter limits the rate of those reads, and
// the hosts that wait share the next one. Their answers are still current, because a host uses only
// a read that began after its call arrived.

import (
	"context"
	"sync/atomic"
	"time"

	"fleet/node/lib/quota"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/state"
)

const (
	readsPerSecond = 4
	readBurst      = 32 // the hosts of a small run never wait
)

// allHosts is the limiter's only key.
type allHosts struct{}

type sharedReads struct {
	read    func(context.Context) (*state.Store, error)
	limiter *quota.Limiter[allHosts]
	begun   atomic.Uint64 // how many reads have begun, and so the number of the newest

	turn      chan struct{} // a lock for what follows, which a caller can stop waiting for
	succeeded uint64        // the number of the last successful read
	result    *state.Store  // of that read
}

func newSharedReads(read func(context.Context) (*state.Store, error)) *sharedReads {
	limiter := quota.New[allHosts](quota.Rate{PerSecond: readsPerSecond, Burst: readBurst}, 1)
	return &sharedReads{read: read, limiter: limiter, turn: make(chan struct{}, 1)}
}

// current returns the result of a read that began after this call.
func (r *sharedReads) current(ctx context.Context) (*state.Store, error) {
	begunEarlier := r.begun.Load()
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if r.succeeded > begunEarlier {
		return r.result, nil
	}

	if err := r.awaitLimiter(ctx); err != nil {
		return nil, err
	}
	number := r.begun.Add(1)
	store, err := r.read(ctx)
	if err != nil {
		return nil, err
	}
	r.succeeded = number
	r.result = store
	return store, nil
}

func (r *sharedReads) awaitLimiter(ctx context.Context) error {
	for {
		wait := r.limiter.Take(allHosts{}, time.Now())
		if wait == 0 {
			return nil
		}
		if !sleep.For(ctx, wait) {
			return context.Cause(ctx)
		}
	}
}
