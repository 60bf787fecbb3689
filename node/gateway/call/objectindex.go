package call

import (
	"fleet/node/fleet"
	"sync"
)

const maxKnownNames = 10_000

// ObjectIndex caches the names of definitions, to avoid requests to the fleet. An ID is
// derived from the name, so entries never become stale.
type ObjectIndex struct {
	mu    sync.Mutex
	names map[string]string // by ID

	editing [16]sync.Mutex // locks sharded by name, which serialize this gateway's edits of an object
}

// Name returns the cached name for an ID, or "".
func (x *ObjectIndex) Name(id string) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.names[id]
}

// Learn caches the name for an ID. A full cache starts over.
func (x *ObjectIndex) Learn(id, name string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.names == nil || len(x.names) >= maxKnownNames {
		x.names = map[string]string{}
	}
	x.names[id] = name
}

// Lock waits until no other call of this gateway edits an object. Names share locks, so hold only one at a
// time.
func (x *ObjectIndex) Lock(name string) (unlock func()) {
	mu := &x.editing[int(fleet.Sum([]byte(name))[0])%len(x.editing)]
	mu.Lock()
	return mu.Unlock
}
