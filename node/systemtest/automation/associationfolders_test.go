package automation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/associations"
	"fleet/node/operator/folders"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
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

// prune applies a folder with an association and one parameter.
func (f *stateFleet) prune(api *client.Client, parameter string) *folders.Plan {
	f.T.Helper()
	const everywhere = true
	scope, err := folders.NewScope(everywhere, nil)
	testcheck.NoError(f.T, err)
	attributes := map[string]string{definition.ParameterType: definition.TypeString}
	items := []*folder.Item{
		{Type: definition.Parameter, Name: parameter, Content: []byte("1"), Attributes: attributes},
		{Type: fleet.AssociationType, Name: "a", Content: []byte("All: true\nScript: a 1")},
	}

	const withContents = false
	plan, err := folders.Compare(f.T.Context(), api, "", items, scope, withContents)
	testcheck.NoError(f.T, err)
	testcheck.NoError(f.T, plan.DeferRemovals(f.T.Context(), api))
	testcheck.NoError(f.T, plan.Commit(f.T.Context(), api, func([]fleet.Warning) {}))
	return plan
}

// Below the level that previews changes, an apply that renames a parameter defers the removal of the
// old name. The next apply removes it, and warns that it cannot check what that breaks.
func TestPruningWithoutAPreview(t *testing.T) {
	t.Parallel()
	withState(t, 1, 0, sim.Options{Levels: map[string]uint32{"n1": entry.Level7 - 1}}, func(f *stateFleet) {
		api := f.openClient()
		defer api.Close()
		f.prune(api, "/old")
		time.Sleep(time.Minute)

		if plan := f.prune(api, "/new"); len(plan.Deferred) != 1 {
			f.T.Errorf("a rename deferred %v, want one removal", plan.Deferred)
		}
		plan := f.prune(api, "/new")
		if len(plan.Changes) != 1 {
			f.T.Errorf("the next apply made the changes %v, want one", plan.Changes)
		}

		_, err := plan.BrokenWork(f.T.Context(), api)
		testcheck.NoError(f.T, err)
		if got := fmt.Sprint(plan.Warnings()); !strings.Contains(got, "--strict cannot check") {
			f.T.Errorf("got the warnings %s, want one that --strict cannot check", got)
		}
	})
}

// The coverage report warns about an association that checks a package, but only below the level
// that supports the check.
func TestPackageCheckWarnsBelowItsLevel(t *testing.T) {
	t.Parallel()
	for _, level := range []uint32{entry.Level7 - 1, entry.Level7} {
		withState(t, 1, 0, sim.Options{Levels: map[string]uint32{"n1": level}}, func(f *stateFleet) {
			api := f.openClient()
			defer api.Close()
			f.activateUnrun("{name: a, action: 'aws:configurePackage', inputs: {name: shop, action: Install, check: true}}")

			var result fleet.DescribeCoverageResult
			testcheck.NoError(f.T, ops.DescribeCoverage.Call(f.T.Context(), api, fleet.DescribeCoverageRequest{}, &result))
			warns := strings.Contains(fmt.Sprint(result), "checks a software package")
			if want := level < entry.Level7; warns != want {
				f.T.Errorf("at level %d: warns is %t, want %t: %v", level, warns, want, result)
			}
		})
	}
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
