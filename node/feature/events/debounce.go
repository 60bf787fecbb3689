package events

import (
	"maps"
	"slices"
	"time"
)

// debouncer delays each change until it has persisted long enough, and batches changes that
// started together.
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

	growing := false // another change is almost ready
	overdue := false // a ready change cannot wait for it any longer
	for key, wait := range pending {
		if d.readyAt[key].IsZero() || now.Add(wait).Before(d.readyAt[key]) { // the required wait can become shorter
			d.readyAt[key] = now.Add(wait)
		}
		if left := d.readyAt[key].Sub(now); left > 0 {
			growing = growing || left <= d.gather
		} else {
			due = append(due, key)
			overdue = overdue || -left >= d.longest
		}
	}

	if growing && !overdue {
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
