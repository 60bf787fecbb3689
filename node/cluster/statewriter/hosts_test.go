package statewriter

import (
	"encoding/base64"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// An activation is what a join token holds.
type activation struct {
	id   fleet.ActivationID
	code identity.Code
}

func (l *leader) newActivation(req entry.CreateActivationV1) activation {
	l.t.Helper()
	code := identity.Code(fleet.Sum([]byte{l.lastNonce}))
	public := code.Key().Public()
	req.PublicKey = base64.StdEncoding.EncodeToString(public[:])

	var result ssm.CreateActivationResult
	l.mustAnswer(call("ada", ops.CreateActivation.Name, req), &result)
	return activation{fleet.ActivationID(result.ActivationId), code}
}

// joinRequest returns a host's request to enroll under its own name. change edits it before it is signed.
func (l *leader) joinRequest(host string, a activation, change ...func(*identity.JoinPayload)) []byte {
	l.t.Helper()
	payload := identity.JoinPayload{
		Fleet: l.cfg.FSM.Store().Fleet().ID, Activation: a.id, Key: keyOf(host).Public(),
		Name: host, Address: host + ".example:7790", Epoch: uint32(time.Now().Unix()),
	}
	for _, edit := range change {
		edit(&payload)
	}

	request, err := identity.NewJoinRequest(payload, keyOf(host), a.code)
	testcheck.NoError(l.t, err)
	return request
}

// A host enrolls with an activation. The leader adds what Apply cannot know or does not require.
func TestEnrol(t *testing.T) {
	t.Parallel()
	enrolWithoutEntry := func(l *leader, request []byte) error {
		l.t.Helper()
		return l.wantNoEntry(func() error {
			_, err := l.Enrol(l.t.Context(), request)
			return err
		})
	}

	withLeader(t, "a retry is verified, but not written", func(t *testing.T, l *leader) {
		token := l.newActivation(entry.CreateActivationV1{})
		node, err := l.Enrol(t.Context(), l.joinRequest("db1", token))
		testcheck.NoError(t, err)
		if node.ID != idOf("db1") || node.Name != "db1" {
			t.Errorf("enrolled %s as %s, want db1 as %s", node.Name, node.ID, idOf("db1"))
		}

		testcheck.NoError(t, enrolWithoutEntry(l, l.joinRequest("db1", token)))

		// The answer is the host's record, which only the holder of its key may get.
		_, forged, err := identity.ParseJoinRequest(l.joinRequest("db1", token))
		testcheck.NoError(t, err)
		forged.AgentSig[0] ^= 1
		testcheck.Error(t, enrolWithoutEntry(l, wire.MustMarshal(forged)), fleet.Unauthenticated, "")
	})

	withLeader(t, "a host needs a name", func(t *testing.T, l *leader) {
		unnamed := func(p *identity.JoinPayload) { p.Name = "" }

		err := enrolWithoutEntry(l, l.joinRequest("db1", l.newActivation(entry.CreateActivationV1{}), unnamed))
		testcheck.Error(t, err, fleet.Invalid, "has no name")

		_, err = l.Enrol(t.Context(), l.joinRequest("db1", l.newActivation(entry.CreateActivationV1{DefaultInstanceName: "db"}), unnamed))
		testcheck.NoError(t, err)
	})

	withLeader(t, "it cannot replace a host that has since joined the quorum", func(t *testing.T, l *leader) {
		request := l.joinRequest("db1", l.newActivation(entry.CreateActivationV1{Replaces: string(idOf("web1"))}))
		l.makeEligible("web1")
		testcheck.Error(t, enrolWithoutEntry(l, request), fleet.Conflict, "web1")

		testcheck.NoError(t, l.cfg.Quorum.RemoveServer(t.Context(), idOf("web1")))
		node, err := l.Enrol(t.Context(), request)
		testcheck.NoError(t, err)
		if node.Replaces != idOf("web1") {
			t.Errorf("the new host replaces %q, want %s", node.Replaces, idOf("web1"))
		}
	})
}

// A host signs its own address. Repeating the current one costs no log entry, but still needs the signature.
func TestChangeAddress(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		const address = "192.0.2.9:7790"
		change := identity.AddressChange{
			Fleet: l.cfg.FSM.Store().Fleet().ID, Node: idOf("web1"), Address: address, Epoch: uint32(time.Now().Unix()),
		}
		request, err := identity.NewAddressChange(change, keyOf("web1"))
		testcheck.NoError(t, err)
		send := func() error {
			_, err := l.ChangeAddress(t.Context(), request)
			return err
		}

		testcheck.NoError(t, send())
		if got := l.cfg.FSM.Store().Node(idOf("web1")).Address; got != address {
			t.Errorf("web1 has the address %q, want %s", got, address)
		}

		testcheck.NoError(t, l.wantNoEntry(send))

		request[len(request)-1] ^= 1
		testcheck.Error(t, l.wantNoEntry(send), fleet.Unauthenticated, "")
	})
}

// A host can leave the fleet by itself, unless it stores the log.
func TestLeave(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		l.makeEligible("web1")
		leave := func(host string) error {
			payload := identity.Leave{Fleet: l.cfg.FSM.Store().Fleet().ID, Node: idOf(host), Epoch: uint32(time.Now().Unix())}
			request, err := identity.NewLeave(payload, keyOf(host))
			testcheck.NoError(t, err)
			_, err = l.Leave(t.Context(), request)
			return err
		}

		testcheck.Error(t, l.wantNoEntry(func() error { return leave("web1") }), fleet.Conflict, "web1")

		testcheck.NoError(t, leave("web2"))
		if l.cfg.FSM.Store().Node(idOf("web2")) != nil {
			t.Error("web2 is still enrolled, want it removed")
		}
	})
}
