package console

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/targets"
)

const (
	// The list is reloaded after minHostAge, or after ten times as long as loading it took, up to
	// hostGrace, so that an open page does not keep the voters of a large fleet busy.
	minHostAge = 2 * time.Second
	// An outdated list is still returned for this long while the next one is loading.
	hostGrace = 15 * time.Second
)

// hostCache holds all hosts, so that a search does not ask the voters on every keystroke.
type hostCache struct {
	mu      sync.Mutex // guards what follows
	nodes   []fleet.NodeView
	err     error
	until   time.Time
	loading chan struct{} // closed when the load ends; nil if there is none
	cancel  context.CancelFunc

	invalidated bool // a host has changed since the last load began
}

// allHosts returns the hosts that the caller can read, by name. They may be some seconds
// old, so nothing may be run on them without resolving them again. Do not modify them.
func (c *caller) allHosts(ctx context.Context) ([]fleet.NodeView, error) {
	return c.hosts.get(ctx, func(ctx context.Context) ([]fleet.NodeView, error) {
		nodes, err := targets.Describe(ctx, c.api, fleet.DescribeNodesRequest{})
		slices.SortFunc(nodes, targets.ByName)
		return nodes, err
	})
}

// preloadHosts fills the cache in the background while the browser starts, unless the caller
// would be denied. Errors are ignored: the next request retries the load and reports them.
func (c *caller) preloadHosts(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var preload sync.WaitGroup
	preload.Go(func() {
		// This check also skips the preload when there is no quorum. Stale reads, which need no
		// quorum, would otherwise wait for this load and fail with it.
		if err := targets.CheckReadable(ctx, c.api); err == nil {
			_, _ = c.allHosts(ctx)
		}
	})
	return func() {
		cancel()
		preload.Wait()
	}
}

func (h *hostCache) get(ctx context.Context, load func(context.Context) ([]fleet.NodeView, error)) ([]fleet.NodeView, error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	// Round(0) selects the wall clock, which keeps running while a laptop is suspended.
	overdue := time.Now().Round(0).Sub(h.until)
	needsLoad := overdue > 0 || h.err != nil
	if needsLoad && h.loading == nil {
		h.startLoadLocked(ctx, load)
	}

	mustWait := overdue > hostGrace || h.err != nil
	if mustWait {
		loading := h.loading
		h.mu.Unlock()
		select {
		case <-loading:
		case <-ctx.Done():
		}
		h.mu.Lock()
	}

	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return h.nodes, h.err
}

// startLoadLocked starts a load that outlives the request, because the next one needs it too.
func (h *hostCache) startLoadLocked(ctx context.Context, load func(context.Context) ([]fleet.NodeView, error)) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	h.loading = done
	h.cancel = cancel
	h.invalidated = false

	go func() {
		defer close(done)
		defer cancel()
		for {
			began := time.Now()
			nodes, err := load(ctx)
			if h.finishLoad(nodes, err, time.Since(began)) {
				return
			}
		}
	}()
}

// finishLoad stores the result of a load. It returns false if the load must be repeated, because
// it may have missed a change.
func (h *hostCache) finishLoad(nodes []fleet.NodeView, err error, took time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.invalidated && err == nil {
		h.invalidated = false
		return false
	}

	h.nodes = nodes
	h.err = err
	h.loading = nil
	freshFor := max(minHostAge, 10*took)
	h.until = time.Now().Add(min(freshFor, hostGrace))
	return true
}

// invalidate makes the next request wait for a new list.
func (h *hostCache) invalidate() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.until = time.Time{}
	h.invalidated = true
}

// dropOutdated frees a list that get would no longer return.
func (h *hostCache) dropOutdated() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Now().Round(0).Sub(h.until) > hostGrace {
		h.nodes = nil
	}
}

func (h *hostCache) close() {
	h.mu.Lock()
	loading, cancel := h.loading, h.cancel
	h.mu.Unlock()
	if loading != nil {
		cancel()
		<-loading
	}
}
