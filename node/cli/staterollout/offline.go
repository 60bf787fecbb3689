package staterollout

// A rollout can pass while hosts are offline. This file decides whether that fails the command, and
// names those hosts.

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/spec/nodeset"
)

// offlineFailures returns how many offline hosts count as failed. --online excuses them, unless the
// version has not run anywhere.
func offlineFailures(c *cli.Context, rollout *fleet.ExecutionView) int {
	if cmdenv.Opt.Online.Get(c) && rollout.Activated && rollout.Hosts.Succeeded > 0 {
		return 0
	}
	return rollout.Hosts.Offline
}

// noteOfflineHosts names the offline hosts that lack the active version, even if it needed no rollout.
func (a *Applied) noteOfflineHosts(v *fleet.AssociationView) error {
	names, err := associations.OfflineAndBehind(a.Command.Context, a.API, v)
	if err != nil || len(names) == 0 {
		return err
	}

	hosts := display.Truncate(nodeset.Fold(names), display.MaxHostList)
	a.Env.Notes([]string{fmt.Sprintf("association %s: offline hosts lack its active version: %s", v.Name, hosts)})
	return nil
}
