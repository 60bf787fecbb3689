package statecmd

import (
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/remoterun"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

// stateRelease implements "fleet state run --release".
func stateRelease(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	command, err := run.ReleaseDrain(c.Args().First())
	if err != nil {
		return err
	}
	results, err := command.Run(c.Context, api, targets.Selector{Sets: []string{opt.Release.Get(c)}})
	if err != nil {
		return err
	}
	return remoterun.PrintOutcomes(env, c, results)
}
