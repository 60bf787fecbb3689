package downtime

// The leader records the problems of patched hosts as conditions, which are keys and values in the
// replicated state (see monitor.go). This file turns them into status warnings.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

const maxWarnings = 20

// FleetWarnings reports the hosts that patching or an association has left out of service.
func (g *Gate) FleetWarnings() []fleet.Warning {
	v := g.host.Store().View
	return slices.Concat(patchedHostWarnings(v), failedDrainWarnings(v), failedHoldWarnings(v))
}

// patchedHostWarnings names up to maxWarnings hosts for each kind of problem, and counts the rest.
func patchedHostWarnings(v state.View) (all []fleet.Warning) {
	// The kind of a host's problem is also the code of its warning.
	hosts := map[string][]fleet.NodeID{}
	for _, c := range v.Conditions(state.PatchHostPrefix) {
		id := targetOf(c).node
		kind := v.PatchHost(id).Kind
		hosts[kind] = append(hosts[kind], id)
	}

	for _, kind := range []warning.Kind{warning.PatchFailed, warning.PatchRebootOverdue, warning.PatchStalled} {
		for i, id := range hosts[kind.Code] {
			if i == maxWarnings {
				all = append(all, warning.MorePatchedHosts(kind, len(hosts[kind.Code])-i))
				break
			}
			all = append(all, kind.With(v.NodeName(id), v.PatchHost(id).Problem()))
		}
	}
	return all
}

// failedDrainWarnings names up to maxWarnings members of clusters on which an association has failed.
// The association's own status omits such a host if only the failed version selects it.
func failedDrainWarnings(v state.View) (all []fleet.Warning) {
	for _, c := range v.Conditions(drainPrefix) {
		association, failed := strings.CutPrefix(c.Value, drainConditionFailed)
		if failed && len(all) < maxWarnings {
			all = append(all, warning.ClusterHeldBack.With(association, v.NodeName(targetOf(c).node)))
		}
	}
	return all
}

// failedHoldWarnings names up to maxWarnings other hosts that a failure keeps out of service.
func failedHoldWarnings(v state.View) (all []fleet.Warning) {
	seen := map[fleet.NodeID]bool{}
	for _, c := range v.Conditions(state.HoldPrefix) {
		id := state.HostOfHold(c)
		warnedAbove := v.PatchHost(id).Problem() != "" || strings.HasPrefix(v.ConditionValue(drainKey(id)), drainConditionFailed)
		if seen[id] || warnedAbove || len(all) == maxWarnings {
			continue
		}
		seen[id] = true

		if hold, failed := failedHold(v.HostHolds(id)); failed {
			all = append(all, warning.HostDrained.With(v.NodeName(id), hold.String()))
		}
	}
	return all
}
