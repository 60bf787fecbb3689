package events

import (
	"maps"
	"slices"
	"time"
)

// debouncer delays each change until it has persisted long enough, and batches changes that
// started together. For example, hosts that go offline a few seconds apart are reported at once.
//
// A change is ready when it has persisted for its required time. The ready changes become due
// together, as soon as no other change is almost ready, or one of them has waited too long.
type debouncer struct {
	gather  time.Duration // ready changes wait for others that become ready within this time
	longest time.Duration // upper limit on that wait

	readyAt map[string]time.Time // when each key's change becomes ready
}

// step returns the keys of the changes that are due to be reported. pending maps each current
// change to how long it must persist first. A key stays due until the caller removes it from
// pending.
func (d *debouncer) step(now time.Time, pending map[string]time.Duration) (due []string) {
	if d.readyAt == nil {
		d.readyAt = map[string]time.Time{}
	}

	// A change that was undone starts its wait again if it returns.
	maps.DeleteFunc(d.readyAt, func(key string, _ time.Time) bool {
		_, ok := pending[key]
		return !ok
	})

	// Start the wait of each new change. That of a known change can only become shorter.
	for key, wait := range pending {
		readyAt := now.Add(wait)
		if previous := d.readyAt[key]; previous.IsZero() || readyAt.Before(previous) {
			d.readyAt[key] = readyAt
		}
	}

	moreSoon := false // another change is almost ready
	overdue := false  // a ready change cannot wait for it any longer
	for key, readyAt := range d.readyAt {
		if readyAt.After(now) {
			if readyAt.Sub(now) <= d.gather {
				moreSoon = true
			}
			continue
		}

		due = append(due, key)
		if now.Sub(readyAt) >= d.longest {
			overdue = true
		}
	}

	if moreSoon && !overdue {
		return nil
	}
	slices.Sort(due)
	return due
}

// readyBy reports whether any change is ready at t.
func (d *debouncer) readyBy(t time.Time) bool {
	for _, readyAt := range d.readyAt {
		if !readyAt.After(t) {
			return true
		}
	}
	return false
}
