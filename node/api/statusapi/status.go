package statusapi

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/fleet"
	"fleet/node/spec/liveness"
	"fleet/node/trust/authz"
	"fleet/raftfsm/state"
)

// maxUnheard limits how many offline hosts the status names.
const maxUnheard = 100

// GetStatus also works on a host's local state, as far as possible, because operators rely on
// it during outages.
func (h *Handlers) GetStatus(ctx context.Context, c *apicall.Call, store *state.Store,
	_ *fleet.GetStatusRequest) (*fleet.GetStatusResult, error) {
	// Each of these may wait for an unreachable voter, so fetch them concurrently.
	var backups []fleet.BackupScheduleView
	var ofLeader []fleet.Warning
	var wg sync.WaitGroup
	if c.Scope.All {
		wg.Go(func() { backups = h.BackupSchedules(ctx, store) })
	}
	if c.Scope.All && h.LeaderWarnings != nil {
		wg.Go(func() { ofLeader = h.LeaderWarnings(ctx) })
	}
	cluster, err := h.Cluster.Fetch(ctx)
	wg.Wait()
	if err != nil {
		return nil, err
	}

	nodes := c.Scope.Nodes()
	f := store.Fleet()
	result := &fleet.GetStatusResult{
		FleetId:      f.ID,
		Name:         f.Name,
		Time:         fleet.InstantOf(h.Now().UnixNano()),
		Answered:     h.Self,
		Version:      h.Version,
		Leader:       cluster.Quorum.Leader,
		Nodes:        len(nodes),
		PingStatus:   map[string]int{},
		OpenCommands: h.OpenCommands(ctx, c.Scope),
		FeatureLevel: store.Features(),
		Backups:      backups,
	}
	if t := cluster.Quorum.Trust; t != nil {
		result.Threshold = t.K
		result.TrustVersion = t.Version
	}
	if n := store.Node(cluster.Quorum.Leader); n != nil {
		result.LeaderName = c.Scope.VoterName(n)
	}
	if c.Scope.All {
		result.OnlyAdmin = onlyAdmin(store)
		result.NoBackupWithKeys = lacksBackupWithKeys(store)
	}
	result.Voters, result.Reachable = cluster.Voters()
	result.VoterRestarting = h.voterRestarting(cluster)

	for _, n := range nodes {
		ping := cluster.Ping(n.ID)
		result.PingStatus[ping]++
		if ping != fleet.PingOnline && len(result.Unheard) < maxUnheard {
			result.Unheard = append(result.Unheard, cmp.Or(n.Name, string(n.ID)))
		}
	}

	result.Holds = holdsOf(store.View, nodes)

	list, err := h.warningList(ctx, c.Scope, cluster, nodes)
	addMissingWarnings(&list, ofLeader)
	result.Warnings = list.Warnings
	result.Silenced = list.Silenced
	result.Silences = list.Silences
	return result, err
}

// holdsOf returns GetStatusResult.Holds.
func holdsOf(v state.View, nodes []*fleet.Node) map[string][]fleet.Hold {
	const maxHosts = 20
	locks := v.LockHolds()
	all := map[string][]fleet.Hold{}
	for _, n := range nodes {
		if holds := append(v.HostHolds(n.ID), locks[n.ID]...); len(holds) > 0 && len(all) < maxHosts {
			all[cmp.Or(n.Name, string(n.ID))] = holds
		}
	}
	return all
}

// voterRestarting reports whether a reboot can explain the warnings about unreachable voters. That
// includes a voter that is back, because hosts keep warning about it for a while.
func (h *Handlers) voterRestarting(cluster *clusterview.View) (restarting bool) {
	if h.Absence == nil {
		return false
	}

	restarting = cluster.Seen[h.Self].Starts > 0
	for _, server := range cluster.Quorum.Servers {
		if !server.Voter || server.ID == h.Self { // this member does not call these regularly
			if !server.Reachable {
				return false
			}
			continue
		}

		sinceAnswer, wasAway := h.Absence(server.ID)
		if !server.Reachable && sinceAnswer >= liveness.RebootGrace {
			return false
		}

		// A voter answers calls a moment before its first heartbeat shows that it has started.
		if !server.Reachable || wasAway || cluster.Seen[server.ID].Starts > 0 {
			restarting = true
		}
	}
	return restarting
}

// lacksBackupWithKeys reports whether no backups with keys are scheduled. A schedule that fails has
// its own warning.
func lacksBackupWithKeys(store *state.Store) bool {
	return !slices.ContainsFunc(store.BackupSchedules(), func(s *fleet.BackupSchedule) bool { return s.Keys })
}

// onlyAdmin returns the name of the fleet's permanent administrator if there is exactly one, or else "".
func onlyAdmin(store *state.Store) fleet.OperatorName {
	var admins []fleet.OperatorName
	for _, o := range store.Operators() {
		if slices.Contains(o.May, authz.All) && o.Until == 0 && !o.Service() {
			admins = append(admins, o.Name)
		}
	}
	if len(admins) != 1 {
		return ""
	}
	return admins[0]
}
