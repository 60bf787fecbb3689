package quorumapi

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// DescribeQuorum lists the quorum's members. A hidden voter has its ID instead of its name.
func (h *Handlers) DescribeQuorum(ctx context.Context, c *apicall.Call, store *state.Store,
	_ *fleet.DescribeQuorumRequest) (*fleet.DescribeQuorumResult, error) {
	// Besides those who manage the quorum, two kinds of callers need the list of voters: those who
	// create join tokens, which contain the voters' addresses, and those who can see a voter,
	// because a rollout to it waits for the other voters.
	manages := c.Scope.All || c.Scope.HasAny(ops.ChangeQuorum.Name)
	if !manages && !slices.ContainsFunc(store.Trust().VoterIDs(), c.Scope.Sees) {
		if err := c.Scope.Require(c.Op.Name, ops.ChangeQuorum.Name, ops.CreateActivation.Name); err != nil {
			return nil, err
		}
	}

	view, err := h.StateWriter.Quorum(ctx)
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
		hidden := !manages && !c.Scope.Sees(server.ID)
		if hidden && !server.Voter {
			continue
		}

		m := h.memberView(store, &view, server)
		if hidden {
			m.Name = string(server.ID)
		}
		result.Members = append(result.Members, m)
	}
	return result, nil
}

// memberView describes one server of the quorum, regardless of the caller's scope.
func (h *Handlers) memberView(store *state.Store, quorum *statewriter.QuorumView, server statewriter.ServerView) fleet.QuorumMember {
	m := fleet.QuorumMember{
		InstanceId:   server.ID,
		Role:         fleet.RoleNameEligible,
		Leader:       server.ID == quorum.Leader,
		Reachable:    server.Reachable,
		AppliedIndex: server.Applied,
		IPv4Address:  server.IPv4Address,
	}
	if !server.Expires.IsZero() {
		m.CertificateExpires = fleet.InstantOf(server.Expires.UnixNano())
	}
	if server.Voter {
		m.Role = fleet.RoleNameVoter
	}

	if n := store.Node(server.ID); n != nil {
		m.Name = n.Name
		m.Address = h.AddressOf(n)
	}
	if quorum.Trust != nil {
		for _, v := range quorum.Trust.Voters {
			if v.Node == server.ID {
				m.Fingerprint = v.Key.Fingerprint()
			}
		}
	}
	return m
}

// GetTrust returns the signed list of voters.
func (h *Handlers) GetTrust(ctx context.Context, c *apicall.Call, store *state.Store,
	_ *fleet.GetTrustRequest) (*fleet.GetTrustResult, error) {
	trust := store.Trust()
	if trust == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has not received the fleet's first log entry yet")
	}

	eligible, err := h.StateWriter.Eligible(ctx)
	if err != nil {
		return nil, err
	}
	if !c.Scope.All && !c.Scope.HasAny(ops.ChangeQuorum.Name) {
		eligible = slices.DeleteFunc(slices.Clone(eligible), func(id fleet.NodeID) bool { return !c.Scope.Sees(id) })
	}

	return &fleet.GetTrustResult{Trust: trust.Raw(), RootCertificate: store.Fleet().RootCertificate, Eligible: eligible}, nil
}

// GetCandidate returns what a client needs to make a host a voter, and the warnings about that host.
func (h *Handlers) GetCandidate(ctx context.Context, c *apicall.Call, _ *state.Store,
	req *fleet.GetCandidateRequest) (*fleet.GetCandidateResult, error) {
	id, err := c.Scope.ParseInstance(string(req.InstanceId))
	if err != nil {
		return nil, err
	}
	return h.StateWriter.Candidate(ctx, id, req.NewIssuer)
}

// DescribeRootKey returns the current and former root keys, and asks each voter about a successor.
func (h *Handlers) DescribeRootKey(ctx context.Context, _ *apicall.Call, store *state.Store,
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
			v.Name = clusterview.HostName(store, id)

			resp, err := rpc.MethodNextRoot.Call(ctx, h.RPC, rpc.QuorumHost(id), &rpc.Empty{})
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
