package api

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/command/engine"
	"fleet/node/feature/coverage"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/trust/ops"
)

// stallingStateWriter blocks some surveys until their clients leave.
type stallingStateWriter struct {
	StateWriter
	remaining atomic.Int32 // surveys to block
	stalled   chan struct{}
}

func (s *stallingStateWriter) Eligible(ctx context.Context) ([]fleet.NodeID, error) {
	if s.remaining.Add(-1) >= 0 {
		s.stalled <- struct{}{}
		<-ctx.Done()
	}
	return s.StateWriter.Eligible(ctx)
}

func TestSurveysAreLimited(t *testing.T) {
	stateWriter := &stallingStateWriter{stalled: make(chan struct{})}
	w := newTeams(t, func(cfg *Config) {
		stateWriter.StateWriter = cfg.StateWriter
		cfg.StateWriter = stateWriter
		cfg.slotWait = 100 * time.Millisecond
	})

	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	useShare := func(f *fixture) {
		for range ops.DescribeCoverage.Quota.PerCaller {
			c := f.client()
			stateWriter.remaining.Store(1)
			clients.Go(func() { _ = ops.DescribeCoverage.Call(ctx, c, fleet.DescribeCoverageRequest{}, nil) })
			<-stateWriter.stalled
		}
	}
	throttled := func(f *fixture) {
		t.Helper()
		if status, _ := f.post(ops.PreviewChanges.Name, "{}", nil); status != http.StatusTooManyRequests {
			t.Errorf("a survey of %s beyond the quota has the status %d", f.cred.Operator, status)
		}
	}

	// A lease blocks neither its own reads nor its parent's surveys.
	useShare(w.lease)
	throttled(w.lease)
	mustCall(t, w.lease.client(), ops.GetCallerIdentity.Name, nil, nil)
	mustCall(t, w.web.client(), ops.DescribeCoverage.Name, nil, nil)

	useShare(w.other)
	throttled(w.web)

	leave()
	mustCall(t, w.lease.client(), ops.DescribeCoverage.Name, nil, nil)
}

func TestSurveysCanBeCanceled(t *testing.T) {
	store := newTeams(t).store.Snapshot()
	in := engine.Input{Time: epoch.UnixNano(), Stamp: epoch.UnixNano()}
	survey, err := coverage.New(t.Context(), store, in, "", "")
	testcheck.NoError(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := coverage.New(ctx, store, in, "", ""); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled survey returned %v", err)
	}
	err = coverage.Compare(ctx, survey, survey, func(fleet.NodeID) bool { return true }, func(*coverage.Work, fleet.Consequence) {})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled comparison returned %v", err)
	}
}
