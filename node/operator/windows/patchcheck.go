package windows

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/window"
)

// checkPatching compares a patch task with the inventory, which the voters do not consult when
// they accept a window. Problems that could be resolved before the window runs are only
// warnings.
//
// Two options involve other hosts. Like selects "reference hosts", whose package versions the task
// installs. Via selects "peers", from which the patched hosts get their packages.
func (r *resolver) checkPatching(ctx context.Context, w *fleet.Window, t *fleet.WindowTask) error {
	only := operator.SplitCommas(t.Parameters["InstallOverrideList"])
	snapshot := strings.Join(t.Parameters["Snapshot"], "") // one value, or none
	usesOtherHosts := t.Like != nil || t.Via != nil
	hasOptions := usesOtherHosts || len(only) > 0 || snapshot != ""
	if t.Patch == "" || !hasOptions {
		return nil
	}

	if snapshot != "" {
		if t.Via != nil {
			return fleet.Errorf(fleet.Invalid, "Via cannot be used with the parameter Snapshot")
		}
		if err := definitions.CheckSnapshot(ctx, r.api, snapshot); err != nil {
			r.notef("warning: task %s fails until this is fixed: %v", t.Name, err)
		}
	}

	nodes, err := targets.Describe(ctx, r.api, fleet.DescribeNodesRequest{})
	if err != nil {
		return err
	}
	hosts := selectedBy(nodes, window.TargetsOf(w, t)...)
	for _, n := range hosts {
		isLinux := n.Platform == ""
		switch {
		case usesOtherHosts && !isLinux:
			return fleet.Errorf(fleet.Invalid, "%s runs %s, which supports neither --like nor --via", n.Name, n.Platform)
		case snapshot != "" && !isLinux:
			return fleet.Errorf(fleet.Conflict, "%s cannot use a snapshot: that requires Linux", n.Name)
		}
	}

	r.noteUnmatched(ctx, t, only)
	r.warnOfPatchedPeer(t, nodes, hosts)

	if t.Like == nil {
		return nil
	}
	references := selectedBy(nodes, *t.Like)
	if len(references) == 0 { // the voters reject a Like that matches no host
		return nil
	}
	return window.InField("Like", r.checkReferences(ctx, t, hosts, references))
}

// warnOfPatchedPeer warns if a task can reboot the one host from which the others get their packages.
func (r *resolver) warnOfPatchedPeer(t *fleet.WindowTask, all, patched []fleet.NodeView) {
	if t.Via == nil || t.Patch != fleet.PatchInstall || len(patched) < 2 {
		return
	}
	peers := selectedBy(all, *t.Via)
	if len(peers) != 1 {
		return
	}

	peer := peers[0]
	isPatched := targets.NamesByID(patched)[peer.InstanceId] != ""
	if isPatched {
		r.notef("warning: task %s also patches its only peer, %s; hosts that need it during its reboot fail", t.Name, peer.Name)
	}
}

// checkReferences fails if a host runs a system that no reference host runs.
func (r *resolver) checkReferences(ctx context.Context, t *fleet.WindowTask, hosts, references []fleet.NodeView) error {
	systems := map[fleet.NodeID]string{} // such as "debian 12 on x86_64"
	const sql = "SELECT node_id, PlatformId, PlatformVersion, Architecture FROM instance ORDER BY 1"
	_, err := query.EachRow(ctx, r.api, sql, "", func(row patchspec.Row) {
		major, _, _ := strings.Cut(row["PlatformVersion"], ".")
		systems[fleet.NodeID(row["node_id"])] = row["PlatformId"] + " " + major + " on " + row["Architecture"]
	})
	if err != nil {
		return err
	}

	for _, n := range hosts {
		system := systems[n.InstanceId]
		if system == "" {
			continue // the host has no inventory yet
		}

		// A reference host without inventory could run any system.
		mayMatch := func(reference fleet.NodeView) bool {
			other := systems[reference.InstanceId]
			return other == "" || other == system
		}
		if !slices.ContainsFunc(references, mayMatch) {
			return fleet.Errorf(fleet.Invalid, "%s runs %s, but no reference host does", n.Name, system).
				WithHint("add one, or patch that host in another task")
		}
	}

	// Read the versions only to learn whether the reference hosts are healthy and agree.
	if _, err := patching.NewSet(references, time.Now()).Versions(ctx, r.api); err != nil {
		r.notef("warning: task %s would fail if it started now: %v", t.Name, err)
	}
	return nil
}

// plainPackage matches a bare package name, without a wildcard, a version or an architecture.
var plainPackage = lazyregexp.New(`^[a-z][a-z0-9+-]*$`)

// noteUnmatched warns about the packages in a task's override list that no host has.
func (r *resolver) noteUnmatched(ctx context.Context, t *fleet.WindowTask, only []string) {
	for _, name := range only {
		if !plainPackage.MatchString(name) || definition.NamesAdvisory(name) {
			continue
		}
		sql := "SELECT 1 FROM application WHERE Name = " + query.Literal(name) + " AND Manager IS NOT 'snap' LIMIT 1"
		a, err := query.Ask(ctx, r.api, fleet.QueryInventoryRequest{Query: sql})
		if err == nil && len(a.Rows) == 0 { // ignore query errors: the run itself reports an unmatched package
			r.notef("warning: no host has a package %s; task %s fails if nothing matches it", name, t.Name)
		}
	}
}
