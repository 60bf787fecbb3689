package cli

import (
	"os"
	"regexp"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
)

func TestNodeShowHasTheMachinesName(t *testing.T) {
	w, _ := startFleet(t, 1, 1, func(o *devfleet.Options) {
		o.Inventory = true
		o.InventoryTypes = []string{"AWS:InstanceInformation"}
	})
	w.succeeds(t, "inventory", "collect")
	hostname, err := os.Hostname()
	testcheck.NoError(t, err)

	want := `(?s)^name +node01\n.*\nhostname +` + regexp.QuoteMeta(hostname) + `\n$`
	w.check(t, cmdenv.ExitDone, want, `fleet node rename mi-`, "node", "show", "node01")
}
