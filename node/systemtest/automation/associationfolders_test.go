package automation

import (
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/associations"
	"fleet/node/sim"
	"fleet/node/spec/folder"
)

// openClient connects as the administrator, with the operator's clock.
func (f *stateFleet) openClient() *client.Client {
	f.T.Helper()
	api, err := client.Open(f.T.Context(), f.Credential, client.Options{Dial: f.OperatorHost.DialContext, Now: f.Clock(sim.Operator)})
	testcheck.NoError(f.T, err)
	return api
}

// activateUnrun activates an association with one step, which does not run before the next night.
func (f *stateFleet) activateUnrun(step string) {
	f.T.Helper()
	content := "schemaVersion: '2.2'\nmainSteps: [" + step + "]"
	f.Define(folder.Document, client.Change{DefineItem: fleet.DefineItem{Name: "shop"}, Content: []byte(content)})

	a := everyHost("", sim.Nightly)
	a.Document = "shop"
	a.FollowDocuments = true
	a.ApplyOnlyAtCronInterval = true
	f.activate("shop", a)
}

// An association installs one version of a package. Patching knows that pin before the first run.
func TestPatchingSeesThePinsOfAssociations(t *testing.T) {
	t.Parallel()
	withState(t, 1, 0, sim.Options{}, func(f *stateFleet) {
		f.activateUnrun("{name: a, action: 'fleet:package', inputs: {name: fleet-test-absent=1.2}}")
		if pins := f.Nodes["n1"].Patches.Pins(); len(pins) != 1 || pins[0].Association != "shop" {
			f.T.Errorf("got the pins %v, want one of the association shop", pins)
		}
	})
}

// A host without a result counts as behind only if it is online. These hosts report no inventory,
// so they never have a result.
func TestOnlineHostWithoutAResultIsBehind(t *testing.T) {
	t.Parallel()
	withState(t, 1, 1, sim.Options{}, func(f *stateFleet) {
		f.activate("a", everyHost("a 1", sim.Nightly))
		f.Crash("n2")
		time.Sleep(5 * time.Minute)

		api := f.openClient()
		defer api.Close()
		v, err := associations.State(f.T.Context(), api, "a")
		testcheck.NoError(f.T, err)
		behind, err := associations.AwaitHosts(f.T.Context(), api, v)
		testcheck.NoError(f.T, err)
		if len(behind) != 1 || behind[0].Host != "n1" {
			f.T.Errorf("got %+v, want only n1", behind)
		}
	})
}
