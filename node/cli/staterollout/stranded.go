package staterollout

import (
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/spec/nodeset"
)

// reportStranded names the hosts that an association has left out of service, and returns the exit code
// for that. A rollout that passes on other hosts does not return them.
func reportStranded(env *cmdenv.Env, c *cli.Context, api *client.Client, v *fleet.AssociationView) error {
	names, err := associations.StillDrained(c.Context, api, v)
	if err != nil || len(names) == 0 {
		return err
	}

	hosts := nodeset.Fold(names)
	env.WarningLines([]fleet.Warning{{
		Message: hosts + " is still drained after a failed change, and no run of " + v.Name + " is due there",
		Remedy:  fleet.ReleaseAdvice(v.Name, hosts),
	}})
	return cmdenv.ExitError(cmdenv.ExitSome)
}
