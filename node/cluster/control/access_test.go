package control

import (
	"encoding/json"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

func TestDeniedCommandDoesNotRevealDocuments(t *testing.T) {
	key := identity.KeyFromSeed([32]byte{1})
	id := fleet.IDOf(key.Public())
	body, err := json.Marshal(entry.SendCommandV1{
		DocumentName: "absent", DocumentHash: fleet.Sum(nil).String(), DocumentHashType: "Sha256", InstanceIds: []string{string(fleet.NodeIDOf(key.Public()))},
	})
	testcheck.NoError(t, err)
	proof := identity.SignProof(key, identity.Proof{Fleet: id, Operator: "pat", Key: key.Public().ID(), Operation: "SendCommand", Body: fleet.Sum(body), NotAfter: 1})
	send := func(o *fleet.Operator) error {
		c := &Control{cfg: Config{FSM: raftfsm.New(id)}}
		o.Name, o.Keys = "pat", []fleet.PublicKey{key.Public()}
		txn := c.cfg.FSM.Store().Write()
		txn.PutOperator(o)
		txn.Commit()
		_, err := c.sendCommand(t.Context(), body, proof)
		return err
	}
	testcheck.Error(t, send(&fleet.Operator{Roles: []string{"patcher"}}), fleet.Denied, "allows only document AWS-RunPatchBaseline")
	testcheck.Error(t, send(&fleet.Operator{May: []string{"SendCommand"}}), fleet.NotFound, "absent")
}
