package inboundprobe

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
)

type host struct {
	Host
	client *rpc.Client
}

func (host) ID() fleet.NodeID         { return "self" }
func (h host) QuorumRPC() *rpc.Client { return h.client }

func TestOneFailedDialIsInconclusive(t *testing.T) {
	h := host{client: new(rpctest.Net).Client(t, identity.Peer{})}
	for i, want := range []presence.Reach{{}, {Dial: presence.DialFailed}} {
		err := h.client.Probe(t.Context(), "offline")
		if got := New(h).Of("offline"); err == nil || got != want {
			t.Errorf("dial %d: got %+v, %v; want %+v and an error", i+1, got, err, want)
		}
	}
}
