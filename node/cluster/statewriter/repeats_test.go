package statewriter

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A client repeats a command after the state has forgotten its nonce. It gets the first command, which is
// found by the start of its ID.
func TestLateRepeatOfACommand(t *testing.T) {
	key := identity.KeyFromSeed([32]byte{1})
	c := &Writer{cfg: Config{FSM: raftfsm.New(fleet.IDOf(key.Public()))}}
	body, err := json.Marshal(entry.SendCommandV1{
		DocumentName: "absent", DocumentHash: fleet.Sum(nil).String(), DocumentHashType: "Sha256",
		InstanceIds: []string{string(fleet.NodeIDOf(key.Public()))},
	})
	testcheck.NoError(t, err)
	sign := func(who fleet.OperatorName, nonce byte, body []byte) []byte {
		return identity.SignProof(key, identity.Proof{
			Fleet: fleet.IDOf(key.Public()), Operator: who, Operation: "SendCommand", Body: fleet.Sum(body), Nonce: [16]byte{nonce}, NotAfter: 1,
		})
	}

	// The rest of the ID is random, so a client cannot choose it.
	_, id, err := commandFor(c.cfg.FSM.Store().View, sign("pat", 1, body))
	testcheck.NoError(t, err)
	if _, again, _ := commandFor(c.cfg.FSM.Store().View, sign("pat", 1, body)); again == id || fleet.IsDerivedID(id) {
		t.Errorf("the IDs %s and %s are not random", id, again)
	}

	txn := c.cfg.FSM.Store().Write() // the state no longer has the nonce
	txn.PutOperator(&fleet.Operator{Name: "pat", Keys: []fleet.PublicKey{key.Public()}, May: []string{"SendCommand"}})
	txn.PutCommand(&fleet.Command{ID: fleet.CommandID(id)})
	txn.PutRequest(&state.Request{Kind: entry.KindSendCommand, Object: id, Proof: sign("pat", 1, body)})
	txn.Commit()

	if response, err := c.sendCommand(t.Context(), body, sign("pat", 1, body)); err != nil || !strings.Contains(string(response), id) {
		t.Errorf("got %s and %v, want command %s", response, err, id)
	}

	_, err = c.sendCommand(t.Context(), body, sign("pat", 1, nil))
	testcheck.Error(t, err, fleet.Conflict, "used for another request")

	// Another nonce, or another operator, makes it a new request.
	for _, proof := range [][]byte{sign("pat", 2, body), sign("sam", 1, body)} {
		if earlier, _, err := commandFor(c.cfg.FSM.Store().View, proof); earlier != nil || err != nil {
			t.Errorf("another request got %v and %v, want no earlier command", earlier, err)
		}
	}
}
