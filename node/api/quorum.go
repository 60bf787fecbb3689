package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func describeQuorum(ctx context.Context, c *call, store *state.Store,
	_ *fleet.DescribeQuorumRequest) (*fleet.DescribeQuorumResult, error) {
	// Two other kinds of callers need the list of voters: those who create join tokens, which
	// contain the voters' addresses, and those who can see a voter, because a rollout to it waits
	// for the other voters.
	manages := c.scope.All || c.scope.HasAny(ops.ChangeQuorum.Name)
	if !manages && !slices.ContainsFunc(store.Trust().VoterIDs(), c.scope.Sees) {
		if err := c.scope.Require(c.op.Name, ops.ChangeQuorum.Name, ops.CreateActivation.Name); err != nil {
			return nil, err
		}
	}

	view, err := c.cfg.Control.Quorum(ctx)
	if err != nil {
		return nil, err
	}
	result := &fleet.DescribeQuorumResult{Leader: view.Leader, Members: make([]fleet.QuorumMember, 0, len(view.Servers))}
	if t := view.Trust; t != nil {
		result.Threshold = t.K
		result.TrustVersion = t.Version
		result.TrustEpoch = t.Epoch
	}

	for _, server := range view.Servers {
		hidden := !manages && !c.scope.Sees(server.ID)
		if hidden && !server.Voter {
			continue
		}

		m := fleet.QuorumMember{
			InstanceId:   server.ID,
			Role:         fleet.RoleNameEligible,
			Leader:       server.ID == view.Leader,
			Reachable:    server.Reachable,
			AppliedIndex: server.Applied,
		}
		if !server.Expires.IsZero() {
			m.CertificateExpires = fleet.InstantOf(server.Expires.UnixNano())
		}
		if server.Voter {
			m.Role = fleet.RoleNameVoter
		}
		if n := store.Node(server.ID); n != nil {
			m.Name = n.Name
			m.Address = c.addressOf(n)
		}
		if hidden {
			m.Name = string(server.ID)
		}
		if view.Trust != nil {
			for _, v := range view.Trust.Voters {
				if v.Node == server.ID {
					m.Fingerprint = v.Key.Fingerprint()
				}
			}
		}
		result.Members = append(result.Members, m)
	}
	return result, nil
}

func getTrust(ctx context.Context, c *call, store *state.Store, _ *fleet.GetTrustRequest) (*fleet.GetTrustResult, error) {
	trust := store.Trust()
	if trust == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has not received the fleet's first log entry yet")
	}

	eligible, err := c.cfg.Control.Eligible(ctx)
	if err != nil {
		return nil, err
	}
	if !c.scope.All && !c.scope.HasAny(ops.ChangeQuorum.Name) {
		eligible = slices.DeleteFunc(slices.Clone(eligible), func(id fleet.NodeID) bool { return !c.scope.Sees(id) })
	}

	level, err := c.clientLevel()
	if err != nil {
		return nil, err
	}
	if level < entry.RecoveryLevel {
		trust = trust.Legacy()
	}
	return &fleet.GetTrustResult{Trust: trust.Raw(), RootCertificate: store.Fleet().RootCertificate, Eligible: eligible}, nil
}

func getCandidate(ctx context.Context, c *call, _ *state.Store,
	req *fleet.GetCandidateRequest) (*fleet.GetCandidateResult, error) {
	id, err := c.scope.ParseInstance(string(req.InstanceId))
	if err != nil {
		return nil, err
	}
	candidate, err := c.cfg.Control.Candidate(ctx, id, req.NewIssuer)
	if err != nil {
		return nil, err
	}
	return &fleet.GetCandidateResult{Candidate: candidate, Warnings: c.cfg.Control.CandidateWarnings(ctx, id)}, nil
}

// describeRootKey returns the current and former root keys, and asks each voter about a successor.
func describeRootKey(ctx context.Context, c *call, store *state.Store,
	_ *fleet.DescribeRootKeyRequest) (*fleet.DescribeRootKeyResult, error) {
	trust := store.Trust()
	keys := trust.Succession.Keys(store.Fleet().Root)
	former, current := keys[:len(keys)-1], keys[len(keys)-1]
	result := &fleet.DescribeRootKeyResult{
		Fingerprint: current.Fingerprint(),
		Voters:      make([]fleet.RootKeyVoter, len(trust.Voters)),
	}
	for _, key := range former {
		result.Former = append(result.Former, key.Fingerprint())
	}

	var wg sync.WaitGroup
	for i, id := range trust.VoterIDs() {
		wg.Go(func() {
			v := &result.Voters[i]
			v.InstanceId = id
			v.Name = nameOf(store, id)

			resp, err := rpc.MethodNextRoot.Call(ctx, c.cfg.RPC, rpc.QuorumHost(id), &rpc.Empty{})
			if err != nil {
				v.Error = fmt.Sprintf("%.500s", err)
				return
			}
			v.RootKeyConfirmation = *resp
		})
	}
	wg.Wait()
	return result, nil
}

// maxUnheard limits how many offline hosts the status names.
const maxUnheard = 100

// getStatus also works on a host's local state, as far as possible, because operators rely on
// it during outages.
func getStatus(ctx context.Context, c *call, store *state.Store, _ *fleet.GetStatusRequest) (*fleet.GetStatusResult, error) {
	// Both may wait for an unreachable voter, so fetch the backups and the view concurrently.
	var backups []fleet.BackupScheduleView
	var wg sync.WaitGroup
	if c.scope.All {
		wg.Go(func() { backups = c.backupSchedules(ctx, store) })
	}
	cluster, err := c.fetchClusterView(ctx)
	wg.Wait()
	if err != nil {
		return nil, err
	}

	nodes := c.scope.Nodes()
	f := store.Fleet()
	result := &fleet.GetStatusResult{
		FleetId:      f.ID,
		Name:         f.Name,
		Time:         fleet.InstantOf(c.cfg.Now().UnixNano()),
		Answered:     c.cfg.Self,
		Version:      c.cfg.Version,
		Leader:       cluster.quorum.Leader,
		Nodes:        len(nodes),
		PingStatus:   map[string]int{},
		OpenCommands: c.openCommands(ctx),
		FeatureLevel: store.Features(),
		Backups:      backups,
	}
	if t := cluster.quorum.Trust; t != nil {
		result.Threshold = t.K
		result.TrustVersion = t.Version
	}
	if n := store.Node(cluster.quorum.Leader); n != nil {
		result.LeaderName = c.scope.VoterName(n)
	}
	if c.scope.All {
		result.OnlyAdmin = onlyAdmin(store)
	}
	result.Voters, result.Reachable = cluster.voters()

	for _, n := range nodes {
		ping := cluster.ping(n.ID)
		result.PingStatus[ping]++
		if ping != fleet.PingOnline && len(result.Unheard) < maxUnheard {
			result.Unheard = append(result.Unheard, cmp.Or(n.Name, string(n.ID)))
		}
	}

	list, err := c.warningList(ctx, cluster, nodes)
	result.Warnings = list.Warnings
	result.Silenced = list.Silenced
	result.Silences = list.Silences
	return result, err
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

// voters returns the total and reachable number of voters.
func (s *clusterView) voters() (all, reachable int) {
	for _, server := range s.quorum.Servers {
		if server.Voter {
			all++
		}
		if server.Voter && server.Reachable {
			reachable++
		}
	}
	return all, reachable
}
