package devfleet

// A new fleet has node 1 as its only voter. This file adds the others: it fetches their keys, signs
// the change with the fleet's root key, and submits it.

import (
	"context"
	"fmt"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/protocol/voterplan"
	"fleet/node/trust/ops"
)

// addVoters promotes nodes 2 to Quorum to voters, as "fleet quorum add" does.
func (f *Fleet) addVoters(ctx context.Context, c *client.Client) error {
	file, root, err := identity.OpenRootKeyFile(f.root, nil)
	if err != nil {
		return err
	}
	var trusted fleet.GetTrustResult
	if err := ops.GetTrust.Call(ctx, c, fleet.GetTrustRequest{}, &trusted); err != nil {
		return err
	}
	trust, err := identity.ParseTrust(trusted.Trust, root.Public())
	if err != nil {
		return err
	}

	candidates, keys, err := f.voterCandidates(ctx, c)
	if err != nil {
		return err
	}
	plan, err := voterplan.PlanAddition(trust, candidates, func(id fleet.NodeID) (fleet.PublicKey, error) { return keys[id], nil })
	if err != nil {
		return err
	}
	req, err := plan.Sign(root, file, time.Now())
	if err != nil {
		return err
	}

	var result fleet.ChangeQuorumResult
	err = retry(ctx, func() error { return ops.ChangeQuorum.Call(ctx, c, *req, &result) })
	if err != nil {
		return err
	}
	f.opts.Progress(fmt.Sprintf("%d voters", len(result.Voters)))
	return nil
}

// voterCandidates returns the candidate records and the public keys of nodes 2 to Quorum.
func (f *Fleet) voterCandidates(ctx context.Context, c *client.Client) ([][]byte, map[fleet.NodeID]fleet.PublicKey, error) {
	keys := map[fleet.NodeID]fleet.PublicKey{}
	var candidates [][]byte
	for i := 2; i <= f.opts.Quorum; i++ {
		var described fleet.DescribeNodesResult
		if err := ops.DescribeNodes.Call(ctx, c, fleet.DescribeNodesRequest{Nodes: []string{nodeName(i)}}, &described); err != nil {
			return nil, nil, err
		}
		n := described.Nodes[0]
		var key fleet.PublicKey
		copy(key[:], n.PublicKey)
		keys[n.InstanceId] = key

		var cand fleet.GetCandidateResult
		if err := ops.GetCandidate.Call(ctx, c, fleet.GetCandidateRequest{InstanceId: n.InstanceId}, &cand); err != nil {
			return nil, nil, err
		}
		candidates = append(candidates, cand.Candidate)
	}
	return candidates, keys, nil
}

func (f *Fleet) voterAddresses() (addresses []string) {
	for _, n := range f.Nodes() {
		if parseNodeIndex(n.Name()) <= f.opts.Quorum {
			addresses = append(addresses, n.Address())
		}
	}
	return addresses
}
