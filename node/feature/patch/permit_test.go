package patch

import (
	"context"
	"strings"
	"sync"
	"testing"

	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
)

// askingHost has two voters.
type askingHost struct {
	Host
	client *rpc.Client
}

func (h askingHost) RPC() *rpc.Client     { return h.client }
func (askingHost) Voters() []fleet.NodeID { return []fleet.NodeID{"v1", "v2"} }

// A voter that claims to lack the method must not be able to take a host out of service.
func TestUnknownMethodIsNoPermit(t *testing.T) {
	var network rpctest.Net
	host := askingHost{client: network.Client(t, identity.Peer{Node: "a", Role: fleet.RoleAgent})}
	for _, voter := range host.Voters() {
		network.Serve(t, voter, func(s *rpc.Server) {
			rpc.MethodPatchBegin.Handle(s, func(context.Context, identity.Peer, *rpc.PatchBeginRequest) (*rpc.PatchBeginResponse, error) {
				return nil, fleet.Errorf(fleet.NotFound, `no method "PatchBegin"`).Because(fleet.UnknownMethod)
			})
		})
	}

	dir := t.TempDir()
	ctx, stop := context.WithCancel(t.Context())
	var agent sync.WaitGroup
	agent.Go(func() { (&Part{host: host, drains: new(drain.Part)}).relayPermits(ctx, dir) })
	defer agent.Wait()
	defer stop()

	resp, err := newPermitRequester(dir)(ctx, rpc.PatchBeginRequest{Command: fleet.CommandID(fleet.RandomID())})

	testcheck.NoError(t, err)
	if !strings.Contains(resp.Wait, "no method") {
		t.Errorf("got %+v, want to wait because of the voters' error", resp)
	}
}
