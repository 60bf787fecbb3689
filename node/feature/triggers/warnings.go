package triggers

import (
	"maps"
	"slices"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

const (
	warnFor     = time.Hour
	maxWarnings = 10
)

// failure is why the leader last gave up on an event of a runbook.
type failure struct {
	at  time.Time // monotonic
	err error
}

// abandon records that the leader gave up on an event. It logs only a runbook's first recent failure.
func (t *Triggers) abandon(c *candidate) {
	t.mu.Lock()
	defer t.mu.Unlock()

	expired := func(_ string, f failure) bool { return time.Since(f.at) >= warnFor }
	maps.DeleteFunc(t.abandoned, expired)

	if _, known := t.abandoned[c.key.Runbook]; !known {
		t.log.Warn("an event did not start its runbook", "name", c.key.Runbook, "event", c.event.ID, "err", c.err)
	}
	t.abandoned[c.key.Runbook] = failure{time.Now(), c.err}
}

// Warnings names the runbooks whose events this host gave up on while it was the leader.
func (t *Triggers) Warnings() (all []fleet.Warning) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(t.abandoned)) {
		f := t.abandoned[name]
		if time.Since(f.at) < warnFor && len(all) < maxWarnings {
			all = append(all, warning.TriggerUnconfirmed.With(name, f.err))
		}
	}
	return all
}

// FleetWarnings names the runbooks that have reached a rate limit.
func (t *Triggers) FleetWarnings() (all []fleet.Warning) {
	v := t.host.Store().Snapshot().View
	for _, a := range t.armedRunbooks(v) {
		skipped := engine.LastRateLimitedRun(v, a.name, t.host.Now().UnixNano())
		if skipped != nil && len(all) < maxWarnings {
			all = append(all, warning.TriggerRateLimited.With(a.name, skipped.Reason))
		}
	}
	return all
}
