package actions_test

import (
	"maps"
	"runtime"
	"slices"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/drain"
	"fleet/node/feature/filestore"
	"fleet/node/feature/hardening"
	"fleet/node/feature/inventory"
	"fleet/node/feature/patch"
	"fleet/node/feature/resource"
	"fleet/node/feature/sessionbroker"
	"fleet/node/feature/softwarepkg"
	"fleet/node/feature/transfer"
	"fleet/node/feature/upgradestep"
	"fleet/node/feature/webhook"
	"fleet/node/spec/actions"
)

func TestDescriptorsMatchPlugins(t *testing.T) {
	plugins := runcmd.StandardPlugins()
	for _, more := range []runcmd.Plugins{
		new(sessionbroker.Part).Plugins(), new(inventory.Inventory).Plugins(), new(patch.Part).Plugins(), new(upgradestep.Upgrader).Plugins(),
		new(resource.Part).Plugins(), new(transfer.Part).Plugins(), new(filestore.Store).Plugins(), webhook.Plugins(), new(hardening.Part).Plugins(),
		new(softwarepkg.Part).Plugins(), new(drain.Part).Plugins(),
	} {
		maps.Copy(plugins, more)
	}
	for name, d := range actions.All {
		if plugins[name] == nil && d.On(runtime.GOOS).Runs() {
			t.Errorf("%s has a descriptor but no plugin", name)
		}
	}
	for name, plugin := range plugins {
		if plugin != nil && !actions.Implemented(name) {
			t.Errorf("%s has a plugin but no descriptor", name)
		}
	}
}

// The newest built-in document of a resource sets every input.
func TestDescriptorsMatchBuiltins(t *testing.T) {
	for _, name := range document.BuiltinNames() {
		versions := document.BuiltinVersions(name)
		doc, err := document.Parse(versions[len(versions)-1])
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range doc.Steps {
			d := actions.All[s.Action]
			got, want := slices.Sorted(maps.Keys(s.Inputs)), append([]string{"check"}, d.Inputs...)
			stepOnly := map[string][]string{"Fleet-File": {"source", "template", "verify", "health", "diff"}, "Fleet-User": {"removeGroups"}, "Fleet-Service": {"watchSeconds"}}[name]
			want = slices.DeleteFunc(want, func(input string) bool { return slices.Contains(stepOnly, input) })
			if slices.Sort(want); d.Resource && !slices.Equal(got, want) {
				t.Errorf("%s sets the inputs %q, want %q", name, got, want)
			}
		}
	}
}

func TestEveryActionHasACheckRule(t *testing.T) {
	for name, d := range actions.All {
		rule, listed := actions.CheckRules[name]
		if !listed {
			t.Errorf("%s is missing from CheckRules", name)
		}
		if d.Resource && rule != actions.CheckByInput {
			t.Errorf("the resource %s is not checked through its input", name)
		}
	}
}
