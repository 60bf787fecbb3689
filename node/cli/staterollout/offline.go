package staterollout

// A rollout can pass while hosts are offline. This file decides whether that fails the command, and
// names those hosts.

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/targets"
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

// noteOldHosts names the hosts that a rollout counted as offline, although they only need an upgrade.
func noteOldHosts(env *cmdenv.Env, c *cli.Context, api *client.Client, rollout *fleet.ExecutionView) {
	nodes, _ := targets.Describe(c.Context, api, fleet.DescribeNodesRequest{}) // the note is only advice
	var old []string
	for _, n := range nodes {
		if slices.Contains(n.Warnings, fleet.WarnHostTooOld) && slices.Contains(rollout.Offline, n.Name) {
			old = append(old, n.Name)
		}
	}

	if len(old) > 0 {
		env.Notes([]string{"these hosts count as offline until you upgrade them: " + fleet.FewOf(old)})
	}
}

// checkOfflineHosts names the offline hosts that lack the active version, even if it needed no rollout.
func (a *Applied) checkOfflineHosts(v *fleet.AssociationView) error {
	names, err := associations.OfflineAndBehind(a.Command.Context, a.API, v)
	if err != nil || len(names) == 0 {
		return err
	}

	hosts := display.Truncate(nodeset.Fold(names), display.MaxHostList)
	if a.Strict && !cmdenv.Opt.Online.Get(a.Command) {
		a.warn(v.Name, "offline hosts lack its active version: "+hosts, "they apply it when they return; to accept that, add --online")
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	a.Env.Notes([]string{fmt.Sprintf("association %s: offline hosts lack its active version: %s", v.Name, hosts)})
	return nil
}
