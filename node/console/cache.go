package console

import (
	"context"
	"sync"
	"time"
)

const (
	// A value is reloaded after minCacheAge, or after ten times as long as loading it took, up to
	// cacheGrace, so that an open page does not keep the voters of a large fleet busy.
	minCacheAge = 2 * time.Second
	// An outdated value is still returned for this long while the next one is loading.
	cacheGrace = 15 * time.Second
)

// A cache holds a value that is too costly to read for every request.
type cache[T any] struct {
	mu      sync.Mutex // guards what follows
	value   T
	err     error
	until   time.Time
	loading chan struct{} // closed when the load ends; nil if there is none
	cancel  context.CancelFunc

	invalidated bool // the value has changed since the last load began
}

// get returns the value. If ctx ends while it waits for a load, that load continues.
func (c *cache[T]) get(ctx context.Context, load func(context.Context) (T, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Round(0) selects the wall clock, which keeps running while a laptop is suspended.
	overdue := time.Now().Round(0).Sub(c.until)
	needsLoad := overdue > 0 || c.err != nil
	if needsLoad && c.loading == nil {
		c.startLoadLocked(ctx, load)
	}

	mustWait := overdue > cacheGrace || c.err != nil
	if mustWait {
		loading := c.loading
		c.mu.Unlock()
		select {
		case <-loading:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}

	if ctx.Err() != nil {
		return *new(T), ctx.Err()
	}
	return c.value, c.err
}

// startLoadLocked starts a load that outlives the request, because the next one needs it too.
func (c *cache[T]) startLoadLocked(ctx context.Context, load func(context.Context) (T, error)) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	c.loading = done
	c.cancel = cancel
	c.invalidated = false

	go func() {
		defer close(done)
		defer cancel()
		for {
			began := time.Now()
			value, err := load(ctx)
			if c.finishLoad(value, err, time.Since(began)) {
				return
			}
		}
	}()
}

// finishLoad stores the result of a load. It returns false if the load must be repeated, because
// it may have missed a change.
func (c *cache[T]) finishLoad(value T, err error, took time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.invalidated && err == nil {
		c.invalidated = false
		return false
	}

	c.value = value
	c.err = err
	c.loading = nil
	freshFor := max(minCacheAge, 10*took)
	c.until = time.Now().Add(min(freshFor, cacheGrace))
	return true
}

// invalidate makes the next request wait for a new value.
func (c *cache[T]) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.until = time.Time{}
	c.invalidated = true
}

// dropOutdated frees a value that get would no longer return.
func (c *cache[T]) dropOutdated() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Round(0).Sub(c.until) > cacheGrace {
		c.value = *new(T)
	}
}

func (c *cache[T]) close() {
	c.mu.Lock()
	loading, cancel := c.loading, c.cancel
	c.mu.Unlock()
	if loading != nil {
		cancel()
		<-loading
	}
}
