package clusterview

import (
	"context"
	"sync"
	"time"
)

// maxListingAge is how long the later pages of a host list reuse what the voters reported.
// It is far shorter than the interval between heartbeats.
const maxListingAge = 2 * time.Second

// MaxNodesPage is the number of hosts on a full page of DescribeNodes.
const MaxNodesPage = 1000

// cache keeps the cluster view across the pages of a host list, because each fetch
// transfers the heartbeats of all hosts regardless of page size.
//
// When the view has expired, concurrent requests share one fetch: the first announces it by setting
// the fetching channel, and the others wait for it. A request that would not accept the cached view
// anyway fetches on its own, and neither waits nor announces.
type cache struct {
	mu       sync.Mutex    // guards what follows
	newest   *View         // never modified; the same for all callers
	fetching chan struct{} // closed when a fetch that others wait for has ended; nil if there is none
}

// fetchFunc asks the voters for a fresh cluster view.
type fetchFunc func(context.Context) (*View, error)

// forPage always fetches a fresh view for the first page, so a list is never older than its request.
func (c *cache) forPage(ctx context.Context, token string, now time.Time, fetch fetchFunc) (*View, error) {
	isLaterPage := token != ""
	return c.get(ctx, now, fetch, func(*View) bool { return isLaterPage })
}

// forInventory serves inventory requests, which arrive in series or together. It uses
// the cache only if the fleet has more than one page of hosts, where a fetch costs more than
// the request itself.
func (c *cache) forInventory(ctx context.Context, now time.Time, fetch fetchFunc) (*View, error) {
	return c.get(ctx, now, fetch, func(s *View) bool { return len(s.Seen) > MaxNodesPage })
}

// get returns the cached view if it is recent and reuse accepts it, and otherwise fetches one.
func (c *cache) get(ctx context.Context, now time.Time, fetch fetchFunc,
	reuse func(*View) bool) (*View, error) {
	cached, announced := c.lookup(ctx, now, reuse)
	if cached != nil {
		return cached, nil
	}
	if announced {
		defer c.endFetch()
	}

	view, err := fetch(ctx)
	if err != nil {
		return view, err
	}
	if ctx.Err() == nil { // a canceled fetch lacks the other voters' heartbeats
		c.store(view)
	}
	return view, nil
}

// lookup returns the cached view, or nil if the caller must fetch one. If announced is true, later
// requests wait for that fetch, so the caller must call endFetch after it.
func (c *cache) lookup(ctx context.Context, now time.Time, reuse func(*View) bool) (cached *View, announced bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.newest == nil || !reuse(c.newest) {
		return nil, false
	}

	if c.fetching != nil && !c.recentLocked(now) {
		c.awaitFetchLocked(ctx)
	}

	if c.recentLocked(now) {
		return c.newest, false
	}

	// If the awaited fetch failed, another waiter may have announced the next one already. Do not
	// wait again, or the delays of several failures would add up.
	if c.fetching != nil {
		return nil, false
	}
	c.fetching = make(chan struct{})
	return nil, true
}

// awaitFetchLocked waits until the announced fetch has ended or ctx is done. Like sync.Cond.Wait,
// it releases c.mu meanwhile.
func (c *cache) awaitFetchLocked(ctx context.Context) {
	done := c.fetching
	c.mu.Unlock()
	select {
	case <-done:
	case <-ctx.Done():
	}
	c.mu.Lock()
}

func (c *cache) recentLocked(now time.Time) bool { return now.Sub(c.newest.Now).Abs() <= maxListingAge }

// endFetch wakes the requests that wait for the announced fetch.
func (c *cache) endFetch() {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.fetching)
	c.fetching = nil
}

// store caches a view. Fetches can overlap, so it keeps the one that started last.
func (c *cache) store(view *View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.newest == nil || !view.Now.Before(c.newest.Now) {
		c.newest = view
	}
}
