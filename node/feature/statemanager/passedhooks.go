package statemanager

// A run that finds nothing to change normally skips the hooks. A rollout cannot always do that, because
// the hooks are its test of the new version. For example, going back after a failed rollout does not
// remove a file that the failed version added. A retry then finds nothing to change, and would succeed
// although its hooks have never passed.
//
// A host therefore remembers which hooks have last passed, and a rollout runs any others.

import (
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
)

func digestOfHooks(hooks association.Hooks) fleet.Digest {
	return fleet.Sum(wire.MustMarshal(hooks.Values()))
}

// Required reports whether the hooks must run even if the host needs no change. Scheduled runs never
// require that, because they have no canary or rate control.
func (h *hookedRun) Required() bool {
	if !h.run.Rollout {
		return false
	}

	rec := h.reconciler
	rec.mu.Lock()
	defer rec.mu.Unlock()

	passed := rec.records[h.name].PassedHooks
	return passed == nil || *passed != digestOfHooks(h.hooks)
}

// notePassed remembers that the hooks of this run have passed. The next storeDrain writes that to disk.
func (h *hookedRun) notePassed() {
	rec := h.reconciler
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.records[h.name].PassedHooks = new(digestOfHooks(h.hooks))
}
