package history

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// callerFunc gives every call the result of a function.
type callerFunc func() error

func (f callerFunc) Call(context.Context, string, any, any) error { return f() }

func (f callerFunc) Define(context.Context, string, []client.Change) ([]fleet.DefinedItem, error) {
	return nil, f()
}

func TestWorkCountsNothingDuringOutage(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	calls := 0
	offline := callerFunc(func() error {
		calls++
		if calls == 1000 { // enough to exceed maxActivations
			cancel()
		}
		return fleet.Errorf(fleet.Unavailable, "offline")
	})

	var done atomic.Int64
	new(Recorder).Work(ctx, offline, Keys{Labels: 1, Targets: 1}, rand.New(rand.NewPCG(1, 2)), &done)
	if done.Load() != 0 {
		t.Errorf("counted %d operations, although all failed", done.Load())
	}
}
