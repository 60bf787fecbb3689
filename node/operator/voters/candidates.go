package voters

// A "candidate" is a host's signed request to have its voter keys certified by the root key. This
// file fetches candidates, and finds the keys that verify them.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/protocol/voterplan"
	"fleet/node/trust/ops"
)

// Values of the argument newIssuer of fetchCandidates.
const (
	keepIssuingKey = false
	newIssuingKey  = true
)

// fetchCandidates fetches the hosts' certificate requests, and reports each host's warnings once.
func (c *Change) fetchCandidates(ctx context.Context, ids []fleet.NodeID, newIssuer bool) ([][]byte, error) {
	var all [][]byte
	for _, id := range ids {
		var candidate fleet.GetCandidateResult
		req := fleet.GetCandidateRequest{InstanceId: id, NewIssuer: newIssuer}
		if err := ops.GetCandidate.Call(ctx, c.API, req, &candidate); err != nil {
			return nil, err
		}

		if len(candidate.Warnings) > 0 && !slices.Contains(c.warned, id) {
			c.warned = append(c.warned, id)
			c.Warn(candidate.Warnings)
		}
		all = append(all, candidate.Candidate)
	}
	return all, nil
}

// keys returns a lookup for the agent keys of the requested hosts. A node ID is a hash of its
// key, so the fleet cannot substitute another host's key.
func (c *Change) keys(asked []fleet.NodeID) voterplan.KeyOf {
	return func(id fleet.NodeID) (fleet.PublicKey, error) {
		for _, n := range c.nodes {
			if n.InstanceId != id || !slices.Contains(asked, id) {
				continue
			}
			if len(n.PublicKey) != len(fleet.PublicKey{}) {
				continue
			}
			if key := fleet.PublicKey(n.PublicKey); fleet.NodeIDOf(key) == id {
				return key, nil
			}
		}
		return fleet.PublicKey{}, fleet.Errorf(fleet.Unauthenticated, "the fleet sent an unexpected certificate request for %s", id)
	}
}
