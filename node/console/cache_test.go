package console

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
)

// A cacheFixture's nth load returns n hosts.
type cacheFixture struct {
	cache[[]fleet.NodeView]
	t        *testing.T
	loadTime time.Duration
	failure  error
	loads    atomic.Int32
}

func withCache(t *testing.T, loadTime time.Duration, test func(*cacheFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &cacheFixture{t: t, loadTime: loadTime}
		defer f.close()
		test(f)
	})
}

func (f *cacheFixture) load(ctx context.Context) ([]fleet.NodeView, error) {
	n := f.loads.Add(1)
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(f.loadTime):
	}
	if f.failure != nil {
		return nil, f.failure
	}
	return make([]fleet.NodeView, n), nil
}

// want reads the cache, and checks how long that blocks and which load supplied the result. A
// load of 0 expects an error.
func (f *cacheFixture) want(load int, wait time.Duration) {
	f.t.Helper()
	began := time.Now()
	nodes, err := f.get(f.t.Context(), f.load)
	if len(nodes) != load || time.Since(began) != wait || load > 0 && err != nil || load == 0 && !errors.Is(err, f.failure) {
		f.t.Errorf("load %d and error %v after %s, want load %d after %s", len(nodes), err, time.Since(began), load, wait)
	}
}

func (f *cacheFixture) wantLoads(n int32) {
	f.t.Helper()
	if synctest.Wait(); f.loads.Load() != n {
		f.t.Errorf("%d loads, want %d", f.loads.Load(), n)
	}
}

func TestCacheLoadsOnceForConcurrentCallers(t *testing.T) {
	withCache(t, time.Second, func(f *cacheFixture) {
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() { f.want(1, time.Second) })
		}
		callers.Wait()
		f.wantLoads(1)
	})
}

func TestCacheRefreshesInTheBackground(t *testing.T) {
	for loadTime, age := range map[time.Duration]time.Duration{time.Millisecond: minCacheAge, time.Second: 10 * time.Second, time.Minute: cacheGrace} {
		withCache(t, loadTime, func(f *cacheFixture) {
			f.want(1, loadTime)
			time.Sleep(age)
			f.want(1, 0)
			f.wantLoads(1)
			time.Sleep(time.Nanosecond)
			f.want(1, 0)
			f.want(1, 0)
			f.wantLoads(2)
			time.Sleep(loadTime + 1)
			f.want(2, 0)
		})
	}
}

func TestCacheReturnsNoOldList(t *testing.T) {
	withCache(t, time.Millisecond, func(f *cacheFixture) {
		f.want(1, time.Millisecond)
		time.Sleep(minCacheAge + cacheGrace + 1)
		f.wantLoads(1)
		f.want(2, time.Millisecond)
	})
}

func TestCacheIgnoresALoadFromBeforeAChange(t *testing.T) {
	withCache(t, time.Second, func(f *cacheFixture) {
		f.want(1, time.Second)
		time.Sleep(cacheGrace)
		f.want(1, 0) // starts the second load
		f.wantLoads(2)

		f.invalidate()
		f.want(3, 2*time.Second)
	})
}

func TestCacheDropsTheListAfterAnError(t *testing.T) {
	withCache(t, time.Millisecond, func(f *cacheFixture) {
		f.want(1, time.Millisecond)
		f.failure = fleet.Errorf(fleet.Denied, "revoked")
		time.Sleep(minCacheAge + 1)
		f.want(1, 0)
		time.Sleep(time.Second)
		f.want(0, time.Millisecond)
		f.failure = nil
		f.want(4, time.Millisecond)
	})
}

// The page cancels its request on every keystroke.
func TestCacheLoadOutlivesItsRequest(t *testing.T) {
	withCache(t, 3*time.Second, func(f *cacheFixture) {
		ctx, cancel := context.WithTimeout(f.t.Context(), time.Second)
		defer cancel()
		if _, err := f.get(ctx, f.load); !errors.Is(err, context.DeadlineExceeded) {
			f.t.Errorf("error %v, want the request's", err)
		}
		f.want(1, 2*time.Second)
	})
}

func TestCacheCloseEndsTheLoad(t *testing.T) {
	withCache(t, time.Hour, func(f *cacheFixture) {
		f.failure = context.Canceled
		var caller sync.WaitGroup
		caller.Go(func() { f.want(0, time.Second) })
		time.Sleep(time.Second)
		f.close()
		caller.Wait()
	})
}

func TestCacheDropsOutdatedList(t *testing.T) {
	withCache(t, 0, func(f *cacheFixture) {
		f.want(1, 0)
		for _, step := range []struct {
			wait time.Duration
			kept int
		}{{minCacheAge + cacheGrace, 1}, {time.Second, 0}} {
			time.Sleep(step.wait)
			if f.dropOutdated(); len(f.value) != step.kept {
				f.t.Errorf("%d hosts are kept, want %d", len(f.value), step.kept)
			}
		}
		f.want(2, 0)
	})
}
