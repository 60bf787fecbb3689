package inventory

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

func TestGatherSoftwareInventory(t *testing.T) {
	folder := t.TempDir()
	i := New(&fakeHost{key: identity.KeyFromSeed([32]byte{1})}, folder)
	runs := 0
	i.own = []*collector{{typ: "AWS:Application", collect: collectRows(func(context.Context) ([]inventoryspec.Application, error) {
		runs++
		return []inventoryspec.Application{{Name: strings.Repeat("x", runs)}}, nil
	})}}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- i.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	content, _, _ := document.Builtin("AWS-GatherSoftwareInventory")
	d, err := document.Parse(content)
	testcheck.NoError(t, err)
	gather := func(parameters map[string][]string, state fleet.InvocationState, want string) fleet.Digest {
		t.Helper()
		steps, _, err := document.Resolve(d, parameters, nil)
		testcheck.NoError(t, err)
		var out bytes.Buffer
		o := i.Plugins()[steps[0].Action].Run(ctx, &runcmd.Task{Step: &steps[0], Stdout: &out})
		if o.State != state || !strings.Contains(out.String()+o.Reason, want) {
			t.Errorf("%v: got %+v, %q, want %v, %q", parameters, o, out.String(), state, want)
		}
		i.mu.Lock()
		defer i.mu.Unlock()
		return i.parts["AWS:Application"].Digest
	}
	if gather(nil, fleet.Success, "AWS:Application: collected") == gather(nil, fleet.Success, "AWS:Application: collected") {
		t.Error("the second run did not collect the changed packages")
	}
	gather(map[string][]string{"files": {`[{"Path":"/etc"}]`}}, fleet.Failed, folder)
	testcheck.NoError(t, os.WriteFile(filepath.Join(folder, "Rack.json"), []byte("{"), 0o644))
	gather(nil, fleet.Failed, "not collected: Custom:Rack")
	gather(map[string][]string{"customInventory": {"Disabled"}}, fleet.Success, "Custom:Rack: not collected")
}
