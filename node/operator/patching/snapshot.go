package patching

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
)

// checkSnapshot checks that a patch run can use its snapshot, a stored set of packages that hosts use
// in place of their repositories.
//
// A snapshot that the user names must exist, or the run would leave the hosts' patch state unknown.
// Without a name, a host uses the default from its labels or from the fleet. Older agents ignore that
// default, and would install versions that the snapshot does not have, so that is an error too.
func (set *Set) checkSnapshot(ctx context.Context, api *client.Client, operation string, o Options) error {
	if o.Snapshot != "" {
		return definitions.CheckSnapshot(ctx, api, o.Snapshot)
	}
	downloadsViaPeers := len(o.Via) > 0
	if downloadsViaPeers || operation != patchspec.Install {
		return nil
	}

	fleetDefault, err := definitions.DefaultSnapshot(ctx, api)
	if err != nil {
		return err
	}

	var tooOld []string
	for _, n := range set.nodes {
		hasDefault := snapshot.DefaultOf(n.Labels, fleetDefault) != ""
		if hasDefault && snapshot.Ignores(n.AgentVersion) {
			tooOld = append(tooOld, n.Name)
		}
	}
	if len(tooOld) == 0 {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "%s would ignore the default snapshot, and install from the repositories", fleet.FewOf(tooOld)).
		WithHint("upgrade the agent (fleet upgrade --help), or leave those hosts out with --exclude")
}

// HasSnapshotGaps reports whether an installation has left a host not fully patched, because its
// snapshot lacks a repository or a patch. Such a host does not stop a rollout, so it has not failed.
func (set *Set) HasSnapshotGaps() bool {
	return slices.ContainsFunc(set.Sorted(), func(h *Host) bool {
		return h.Status == fleet.Success.Details() && h.Remark().HasSnapshotGap()
	})
}
