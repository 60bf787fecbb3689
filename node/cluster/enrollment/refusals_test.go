package enrollment

import (
	"bytes"
	"context"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

func TestRefusedJoinIsNoted(t *testing.T) {
	agent := testKey('A', 9)
	code, err := identity.NewCode()
	testcheck.NoError(t, err)
	request, err := identity.NewJoinRequest(identity.JoinPayload{
		Fleet: fleet.IDOf(agent.Public()), Activation: "00000000-0000-4000-8000-000000000001", Key: agent.Public(), Name: "web9", Address: "10.0.0.9:7790",
	}, agent, code)
	testcheck.NoError(t, err)
	for why, want := range map[error]int{
		fleet.CodeErrorf(fleet.Throttled, codeActivation, "it is spent"): 1,
		fleet.CodeErrorf(fleet.Invalid, fleet.CodeNoNodeName, "no name"): 0,
		fleet.Errorf(fleet.NoQuorum, "no quorum"):                        0,
	} {
		var notes []fleet.Activity
		s := NewServer(ServerConfig{
			Peers: func() []Peer { return testPeers }, Issuing: func() (*Issuing, error) { return &Issuing{}, nil },
			Enrol: func(context.Context, []byte) (*fleet.Node, error) { return nil, why },
			Note:  func(a fleet.Activity) { notes = append(notes, a) }, Now: time.Now, Logger: quiet(),
		})
		var in bytes.Buffer
		testcheck.NoError(t, wire.WriteFrame(&in, wire.MustMarshal(&hello{Version: 1, Request: request})))
		s.serveConn(t.Context(), &pipe{in: bytes.NewReader(in.Bytes())})
		if len(notes) != want {
			t.Fatalf("%v: %+v", why, notes)
		}
		for _, a := range notes {
			if a.Kind != fleet.AuditDenial || a.Operator != "" || a.Address == "" || a.Detail["ClaimedName"] != "web9" || a.Detail["Error"] != codeActivation {
				t.Errorf("%+v", a)
			}
		}
	}
}
