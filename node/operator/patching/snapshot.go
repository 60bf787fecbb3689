package patching

import (
	"slices"

	"fleet/node/fleet"
)

// HasSnapshotGaps reports whether an installation has left a host not fully patched, because its
// snapshot lacks a repository or a patch. Such a host does not stop a rollout, so it has not failed.
func (set *Set) HasSnapshotGaps() bool {
	return slices.ContainsFunc(set.Sorted(), func(h *Host) bool {
		return h.Status == fleet.Success.Details() && h.Remark().HasSnapshotGap()
	})
}
