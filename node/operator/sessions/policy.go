package sessions

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
)

// Policy is a host's row of the inventory table session_policy.
type Policy struct {
	Recording         bool `json:"Recording"`
	RecordingRequired bool `json:"RecordingRequired"`
	RemoteForwarding  bool `json:"RemoteForwarding"`
	AgentForwarding   bool `json:"AgentForwarding"`
}

// PolicyOf returns nil if the policy is unknown. That includes a failed query,
// because "node show" must work without the inventory.
func PolicyOf(ctx context.Context, api *client.Client, id fleet.NodeID) *Policy {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	const sql = "SELECT Recording, RecordingRequired, RemoteForwarding, AgentForwarding FROM session_policy WHERE node_id = "
	result, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{
		Query: sql + query.Literal(string(id)),
		Only:  []fleet.NodeID{id},
	})
	if err != nil || len(result.Rows) != 1 || len(result.Rows[0]) != 4 {
		return nil
	}
	stale := slices.ContainsFunc(result.Unknown, func(u fleet.UnknownFacts) bool { return u.InstanceId == id })
	if stale {
		return nil
	}

	on := func(column int) bool { return operator.CellText(result.Rows[0][column]) == "1" }
	return &Policy{Recording: on(0), RecordingRequired: on(1), RemoteForwarding: on(2), AgentForwarding: on(3)}
}

// String describes the policy in one line. A nil policy is unknown.
func (p *Policy) String() string {
	if p == nil {
		return "unknown"
	}

	state := map[bool]string{true: "on", false: "off"}
	recording := state[p.Recording]
	if p.RecordingRequired {
		if !p.Recording {
			return "refused: recording is required, but there are no auditors"
		}
		recording = "required"
	}
	return fmt.Sprintf("recording %s, remote forwarding %s, agent forwarding %s",
		recording, state[p.RemoteForwarding], state[p.AgentForwarding])
}
