package quorumapi

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// maxBehind limits how many hosts are listed as lacking the new gossip key.
const maxBehind = 100

// DescribeGossipKey reports how far the newest gossip key has spread.
func (h *Handlers) DescribeGossipKey(ctx context.Context, c *apicall.Call, store *state.Store,
	_ *fleet.DescribeGossipKeyRequest) (*fleet.DescribeGossipKeyResult, error) {
	keys := store.GossipKeys()
	if keys == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has not received the fleet's first log entry yet")
	}

	newest := keys.Newest()
	result := &fleet.DescribeGossipKeyResult{
		Number: int(newest.N),
		Made:   fleet.InstantOf(newest.Made),
		Stage:  fleet.GossipKeySettled,
		Since:  fleet.InstantOf(keys.Stepped),
		Next:   fleet.InstantOf(time.Unix(0, newest.Made).Add(statewriter.GossipKeyAge).UnixNano()),
	}
	switch {
	case keys.Spreading():
		result.Stage = fleet.GossipKeySpreading
	case keys.Retiring():
		result.Stage = fleet.GossipKeyRetiring
	}

	heartbeats := h.StateWriter.Presence(ctx)
	for _, n := range store.Nodes() {
		seen := heartbeats[n.ID]
		if h.Now().Sub(seen.LastSeen) >= h.Lost {
			continue
		}
		result.Live++
		if seen.Keys == keys.Version {
			result.Holding++
		} else if len(result.Behind) < maxBehind && c.Scope.Sees(n.ID) {
			result.Behind = append(result.Behind, n.Name)
		}
	}
	slices.Sort(result.Behind)
	return result, nil
}
