package statemanager

// A run that finds nothing to change normally skips the hooks. That is unsafe after a failed change.
// Going back to the active version does not remove a file that the failed version added, and only
// runs the active version's hooks. A retry would then find nothing to change, and succeed although
// its own hooks have never passed.
//
// A host on which a change has failed therefore remembers which hooks have passed since, and runs
// any others even if there is nothing to change.

import (
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
)

// retest marks the record of an association whose change has failed on this host at some time.
type retest struct {
	Passed fleet.Digest `msgpack:"p"` // the hooks that passed most recently; zero if none has since the failure
}

func digestOfHooks(hooks association.Hooks) fleet.Digest {
	return fleet.Sum(wire.MustMarshal(hooks.Values()))
}

// Required reports whether the hooks must run even if the host needs no change.
func (h *hookedRun) Required() bool {
	rec := h.reconciler
	rec.mu.Lock()
	defer rec.mu.Unlock()

	r := rec.records[h.name]
	if r == nil || r.Retest == nil {
		return false
	}

	// A host that goes back after a failure repeats the scripts in After, and needs no second drain.
	recovering := !h.run.Rollout && r.Drain != nil && r.Drain.Failure != ""
	return !recovering && r.Retest.Passed != digestOfHooks(h.hooks)
}

// notePassed remembers that the hooks of this run have passed. The next storeDrain writes that to disk.
func (h *hookedRun) notePassed() {
	rec := h.reconciler
	rec.mu.Lock()
	defer rec.mu.Unlock()

	if r := rec.records[h.name]; r.Retest != nil {
		r.Retest = &retest{Passed: digestOfHooks(h.hooks)}
	}
}
