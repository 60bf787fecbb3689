package inventory

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// Plugins returns the plugins of aws:softwareInventory and fleet:customInventory.
func (i *Inventory) Plugins() runcmd.Plugins {
	return runcmd.Plugins{document.ActionInventory: plugin{i}, document.ActionCustomInventory: storePlugin{i}}
}

type plugin struct{ inventory *Inventory }

// switches are the inputs, in lower case, that enable a type in SSM. A host always
// collects every type; the step fails if it cannot collect one that is not Disabled.
var switches = map[string]string{
	"AWS:Application":                 "applications",
	"AWS:Network":                     "networkconfig",
	"AWS:Service":                     "services",
	"AWS:InstanceDetailedInformation": "instancedetailedinformation",
	inventoryspec.WindowsUpdateType:   "windowsupdates",
}

// Run collects the whole inventory and prints the result for each type.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	failed := func(format string, args ...any) runcmd.Outcome {
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: fmt.Sprintf(format, args...)}
	}

	inputs := map[string]string{}
	for name, v := range t.Step.Inputs {
		if v != nil {
			inputs[strings.ToLower(name)] = strings.TrimSpace(fmt.Sprint(v))
		}
	}

	err := p.inventory.Collect(ctx)
	if ctx.Err() != nil {
		return runcmd.StoppedOutcome(ctx, -1)
	}
	if err != nil {
		return failed("%v", err)
	}
	p.inventory.mu.Lock()
	parts := maps.Clone(p.inventory.parts)
	p.inventory.mu.Unlock()

	var missing []string
	for _, typ := range slices.Sorted(maps.Keys(parts)) {
		input := switches[typ]
		if strings.HasPrefix(typ, "Custom:") {
			input = "custominventory"
		}

		why := parts[typ].Problem
		if why == "" {
			fmt.Fprintf(t.Stdout, "%s: collected\n", typ)
			continue
		}
		fmt.Fprintf(t.Stdout, "%s: not collected: %s\n", typ, why)
		enabled := input != "" && !strings.EqualFold(inputs[input], "Disabled")
		if enabled && !parts[typ].Unsupported() {
			missing = append(missing, typ)
		}
	}

	set := func(input string) bool { return inputs[input] != "" && inputs[input] != "[]" }
	switch {
	case len(missing) > 0:
		return failed("not collected: %s", strings.Join(missing, ", "))
	case set("files"):
		return failed("the input files is not supported: list the patterns in the file \"files\" in %s", p.inventory.folder)
	case set("custominventorydirectory"):
		return failed("the input customInventoryDirectory is not supported: put the files in %s", p.inventory.folder)
	case set("windowsregistry") && runtime.GOOS == "windows":
		return failed("the input windowsRegistry is not supported")
	}
	return runcmd.Outcome{State: fleet.Success}
}
