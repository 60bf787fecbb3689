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
type cache struct {
	mu       sync.Mutex    // guards what follows
	newest   *View         // never modified; the same for all callers
	fetching chan struct{} // closed when a fetch that others wait for has ended; nil if there is none
}

// fetchFunc asks the voters for a fresh cluster view.
type fetchFunc func(context.Context) (*View, error)

// forPage always fetches a fresh view for the first page, so a list is never older than its request.
func (l *cache) forPage(ctx context.Context, token string, now time.Time, fetch fetchFunc) (*View, error) {
	return l.get(ctx, now, fetch, func(*View) bool { return token != "" })
}

// forInventory serves inventory requests, which arrive in series or together. It uses
// the cache only if the fleet has more than one page of hosts, where a fetch costs more than
// the request itself.
func (l *cache) forInventory(ctx context.Context, now time.Time, fetch fetchFunc) (*View, error) {
	return l.get(ctx, now, fetch, func(s *View) bool { return len(s.Seen) > MaxNodesPage })
}

// get returns the cached view if it is recent and reuse accepts it, and otherwise fetches one.
func (l *cache) get(ctx context.Context, now time.Time, fetch fetchFunc,
	reuse func(*View) bool) (*View, error) {
	l.mu.Lock()
	reusable := l.newest != nil && reuse(l.newest)
	current := func() bool { return reusable && now.Sub(l.newest.Now).Abs() <= maxListingAge }

	// Wait for a fetch that is in progress, but only once, so that failures do not add up.
	if other := l.fetching; other != nil && reusable && !current() {
		l.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	if current() {
		defer l.mu.Unlock()
		return l.newest, nil
	}

	// Announce this fetch, so that later requests wait for it.
	if reusable && l.fetching == nil {
		l.fetching = make(chan struct{})
		defer func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			close(l.fetching)
			l.fetching = nil
		}()
	}
	l.mu.Unlock()

	s, err := fetch(ctx)
	if err != nil || ctx.Err() != nil { // a canceled fetch lacks the other voters' heartbeats
		return s, err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	// Fetches can overlap. Keep the one that started last.
	if l.newest == nil || !s.Now.Before(l.newest.Now) {
		l.newest = s
	}
	return s, nil
}
