package raftfsm

import (
	"sync"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// marked is the state as of a Marks entry, where replicas compare their state hashes.
type marked struct {
	index uint64
	store *state.Store

	once sync.Once // sets hash
	hash fleet.Digest
}

func (f *FSM) mark(m *marked) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.marked = m
	close(f.markChanged)
	f.markChanged = make(chan struct{})
}

// Marked returns the index of the last applied Marks entry, or 0 if there was none since
// startup or the last restore. The channel is closed when the index changes.
func (f *FSM) Marked() (index uint64, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.marked != nil {
		index = f.marked.index
	}
	return index, f.markChanged
}

// HashAt returns this replica's Hash as of the Marks entry at index, or false if that is not
// the latest Marks entry.
func (f *FSM) HashAt(index uint64) (fleet.Digest, bool) {
	f.mu.Lock()
	m := f.marked
	f.mu.Unlock()
	if m == nil || m.index != index {
		return fleet.Digest{}, false
	}
	m.once.Do(func() { m.hash = hashOf(m.store.View) })
	return m.hash, true
}
