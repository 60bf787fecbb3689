package gossipring

// Gossip works only for a host that accepts inbound connections. The leader tests that by dialing the
// host, and this file holds the result.

import (
	"sync"

	"fleet/node/peer/presence"
)

// Inbound tracks whether the leader reports that it can dial this host.
type Inbound struct {
	mu      sync.Mutex // guards the rest
	dial    presence.Dial
	changed chan struct{} // closed and replaced when dial changes
}

// Set stores dial and reports whether it changed. It ignores the unknown state, which every
// new leader starts with.
func (i *Inbound) Set(dial presence.Dial) bool {
	i.mu.Lock()
	defer i.mu.Unlock()

	known := dial == presence.DialOK || dial == presence.DialFailed
	if !known || dial == i.dial {
		return false
	}

	i.dial = dial
	close(i.changed)
	i.changed = make(chan struct{})
	return true
}

// Wake wakes all goroutines that are waiting for a change.
func (i *Inbound) Wake() {
	i.mu.Lock()
	defer i.mu.Unlock()
	close(i.changed)
	i.changed = make(chan struct{})
}

// Get returns the leader's last result, and a channel that is closed at the next Wake or change.
func (i *Inbound) Get() (presence.Dial, <-chan struct{}) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.dial, i.changed
}
