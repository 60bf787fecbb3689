package drain

import (
	"context"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
)

// askingHost needs the answers of both of its voters.
type askingHost struct {
	Host
	client *rpc.Client
}

func (h askingHost) RPC() *rpc.Client     { return h.client }
func (askingHost) Voters() []fleet.NodeID { return []fleet.NodeID{"v1", "v2"} }
func (askingHost) Trust() *identity.Trust { return &identity.Trust{K: 2} }

func TestVotersDecideOnSavedScripts(t *testing.T) {
	type answer struct {
		reason string
		err    error
	}
	var (
		permits = answer{}
		refuses = answer{reason: "removed"}
		down    = answer{err: fleet.Errorf(fleet.Unavailable, "down")}
		lacks   = answer{err: fleet.Errorf(fleet.NotFound, `no method "PatchScripts"`).Because(fleet.UnknownMethod)}
	)
	for name, c := range map[string]struct {
		v1, v2 answer
		runs   bool
	}{
		"both permit":               {permits, permits, true},
		"they disagree":             {permits, refuses, false},
		"one is down":               {permits, down, false},
		"both lack the method":      {lacks, lacks, false},
		"one lacks it, one refuses": {lacks, refuses, false},
		"one lacks it, one permits": {lacks, permits, false},
	} {
		var network rpctest.Net
		for id, a := range map[fleet.NodeID]answer{"v1": c.v1, "v2": c.v2} {
			network.Serve(t, id, func(s *rpc.Server) {
				rpc.MethodPatchScripts.Handle(s, func(context.Context, identity.Peer, *rpc.WithdrawnRequest) (*rpc.WithdrawnResponse, error) {
					return &rpc.WithdrawnResponse{Reason: a.reason}, a.err
				})
			})
		}

		p := &Part{host: askingHost{client: network.Client(t, identity.Peer{Node: "a", Role: fleet.RoleAgent})}}
		for range 10 { // the voters are asked in random order
			if runs := p.whyWithdrawn(t.Context(), "command") == ""; runs != c.runs {
				t.Errorf("%s: the script runs: %t, want %t", name, runs, c.runs)
			}
		}
	}
}
