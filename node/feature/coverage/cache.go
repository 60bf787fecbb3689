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
	watches []<-chan struct{} // of the tables that the survey read, at that time
	runs    <-chan struct{}   // the watch of the executions

	// In Unix nanoseconds, like engine.Input.Stamp.
	taken, expires int64
}

// A survey is reused for lifePerWork times its size, within these limits, so that its cost stays a
// small share of an idle voter's. That delays only the warnings that come days before something ends.
const (
	minLife     = time.Minute
	maxLife     = 30 * time.Minute
	lifePerWork = 2 * time.Second
)

// Get returns a survey of store, which must be a snapshot. It reuses the previous survey unless one of
// the tables below has changed. Results that depend on the progress of a rollout can be minLife old.
func (c *Cache) Get(ctx context.Context, store *state.Store, in engine.Input) (*Survey, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// The store returns the same watch channel for a table until that table changes. So comparing
	// the channels detects a change, without receiving from them.
	watches := []<-chan struct{}{
		store.WatchDefinitions(), store.WatchOperators(), store.WatchRoles(), store.WatchNodes(), store.WatchTrust(),
		store.WatchLeases(), store.WatchBackupSchedules(), store.WatchActivations(),
	}
	runsAreRecent := store.WatchExecutions() == c.runs || in.Stamp < c.taken+int64(minLife)
	if in.Stamp < c.expires && runsAreRecent && slices.Equal(watches, c.watches) {
		return c.survey, nil
	}

	// Finish even if this caller leaves, or callers with short timeouts would never fill the cache.
	const anyType, anyName = "", ""
	survey, err := New(context.WithoutCancel(ctx), store, in, anyType, anyName)
	if err != nil {
		return nil, err
	}

	c.survey = survey
	c.watches = watches
	c.runs = store.WatchExecutions()
	life := min(max(minLife, lifePerWork*time.Duration(len(survey.Work))), maxLife)
	c.taken, c.expires = in.Stamp, in.Stamp+int64(life)

	// No table changes when work or its owner expires, so the survey must expire then too.
	for _, w := range c.survey.Work {
		if w.Until > in.Stamp {
			c.expires = min(c.expires, w.Until)
		}
	}
	return c.survey, nil
}
