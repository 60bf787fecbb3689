package coverage

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/command/engine"
	"fleet/raftfsm/state"
)

// Cache keeps the latest survey, because every status request and metrics scrape needs one.
// The zero value is ready, and safe for concurrent use.
type Cache struct {
	mu      sync.Mutex
	survey  *Survey
	changed []<-chan struct{}
	until   int64 // a stamp
}

// Get returns a survey of a snapshot. What depends only on the time or on a rollout can be a minute old.
func (c *Cache) Get(ctx context.Context, store *state.Store, in engine.Input) (*Survey, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A watch stays the same channel until its table changes.
	watches := []<-chan struct{}{
		store.WatchDefinitions(), store.WatchOperators(), store.WatchRoles(), store.WatchNodes(), store.WatchTrust(),
		store.WatchLeases(), store.WatchBackupSchedules(), store.WatchActivations(),
	}
	if in.Stamp < c.until && slices.Equal(watches, c.changed) {
		return c.survey, nil
	}

	// Finish even if this caller leaves, or callers with short timeouts would never fill the cache.
	survey, err := New(context.WithoutCancel(ctx), store, in, "", "")
	if err != nil {
		return nil, err
	}

	c.survey = survey
	c.changed = watches
	c.until = in.Stamp + int64(time.Minute)
	for _, w := range c.survey.Work {
		if w.Until > in.Stamp {
			c.until = min(c.until, w.Until)
		}
	}
	return c.survey, nil
}
