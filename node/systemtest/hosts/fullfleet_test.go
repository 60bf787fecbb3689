package hosts

import (
	"fmt"
	"slices"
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
	"fleet/raftfsm/entry"
)

func TestJoinAFullFleet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		voter, dial := f.Nodes["n1"], f.Hosts["n2"].DialContext
		store := voter.Voter().Store()
		f.Await(time.Minute, "the feature level is raised", func() bool { return store.Features() >= entry.SizeLevel })
		warns := func() bool {
			return slices.ContainsFunc(voter.LocalStatus().Warnings, func(w fleet.Warning) bool { return w.Code == "FleetSize" })
		}
		if warns() {
			t.Error("a fleet of two is reported as nearly full")
		}
		code, err := identity.NewCode()
		testcheck.NoError(t, err)
		key, root := code.Key().Public(), store.Fleet().Root
		var made ssm.CreateActivationResult
		f.CallWith(f.Client(), "CreateActivation", ssm.CreateActivationRequest{RegistrationLimit: 2, PublicKey: key[:]}, &made)
		token := identity.JoinToken{Root: fleet.Sum(root[:]), Activation: fleet.ActivationID(made.ActivationId), Code: code, Addresses: []string{f.Address("n1")}}
		join := func(name string) error {
			_, err := enrollment.Join(t.Context(), enrollment.JoinOptions{
				DataDir: f.DataDir(name), Token: token, NodeName: name, Advertise: f.Address("n2"), Now: time.Now, Dial: dial,
			})
			return err
		}
		f.Crash("n2")

		txn := store.Write()
		for i := txn.NodeCount(); i < fleet.MaxHosts-1; i++ {
			txn.PutNode(&fleet.Node{ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: fmt.Sprint("x", i), Key: fleet.PublicKey{byte(i), byte(i >> 8)}})
		}
		txn.Commit()
		if !warns() {
			t.Error("no warning that the fleet is nearly full")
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
			t.Errorf("rejoin: %+v, %v", rejoined, err)
		}
	})
}
