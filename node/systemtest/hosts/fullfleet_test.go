package hosts

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
)

// A fleet that is nearly full warns. It admits hosts up to the limit and refuses the next one at once,
// but a host that is already enrolled can still rejoin.
func TestJoinAFullFleet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		voter, dial := f.Nodes["n1"], f.Hosts["n2"].DialContext
		store := voter.Voter().Store()
		if ws := voter.LocalStatus().Warnings; includesCode(ws, "FleetSize") {
			t.Errorf("a fleet of two warns of %+v, want no FleetSize", ws)
		}

		// The token allows two hosts, so only the fleet's size can refuse the second.
		code, err := identity.NewCode()
		testcheck.NoError(t, err)
		key, root := code.Key().Public(), store.Fleet().Root
		var made ssm.CreateActivationResult
		f.CallWith(f.Client(), "CreateActivation", ssm.CreateActivationRequest{RegistrationLimit: 2, PublicKey: key[:]}, &made)
		token := identity.JoinToken{
			Root: fleet.Sum(root[:]), Activation: fleet.ActivationID(made.ActivationId), Code: code, Addresses: []string{f.Address("n1")},
		}
		join := func(name string) error {
			_, err := enrollment.Join(t.Context(), enrollment.JoinOptions{
				DataDir: f.DataDir(name), Token: token, NodeName: name, Advertise: f.Address("n2"), Now: time.Now, Dial: dial,
			})
			return err
		}
		f.Crash("n2")

		// Leave room for one host.
		txn := store.Write()
		for i := txn.NodeCount(); i < fleet.MaxHosts-1; i++ {
			txn.PutNode(&fleet.Node{
				ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: fmt.Sprint("x", i), Key: fleet.PublicKey{byte(i), byte(i >> 8)},
			})
		}
		txn.Commit()
		if ws := voter.LocalStatus().Warnings; !includesCode(ws, "FleetSize") {
			t.Errorf("a nearly full fleet warns of %+v, want FleetSize", ws)
		}

		testcheck.NoError(t, join("last"))
		began := time.Now()
		err = join("extra")
		testcheck.Error(t, err, fleet.Conflict, "the fleet is full")
		if took := time.Since(began); took > time.Second || !strings.Contains(fleet.HintOf(err), "fleet node rm") {
			t.Errorf("refused after %s of virtual time with the hint %q; want no retry, and a remedy", took, fleet.HintOf(err))
		}

		rejoined, err := enrollment.RejoinHost(t.Context(), enrollment.RejoinOptions{DataDir: f.DataDir("n2"), Dial: dial})
		if err != nil || !rejoined.Renewed {
			t.Errorf("rejoin returned %+v, %v; want a renewed certificate", rejoined, err)
		}
	})
}
