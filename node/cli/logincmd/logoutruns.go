package logincmd

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/access"
	"fleet/node/operator/credentials"
)

// runsTimeout limits the search for unfinished runs, because logging out must work without the fleet.
const runsTimeout = 3 * time.Second

// confirmStoppingRuns warns about the runs that a logout can stop, and asks in a terminal.
func confirmStoppingRuns(env *cmdenv.Env, c *cli.Context, name string, opts client.Options) error {
	runs := unfinishedRuns(c.Context, env.Store().Path(name), opts)
	for _, run := range runs {
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("your %s %.8s has not finished; logging out stops it if you started it on this machine", run.Type, run.Name),
			Remedy:  "wait for it; work that a service account owns does not need your login",
		}})
	}
	if len(runs) == 0 || !env.InTTY {
		return nil
	}
	return env.ConfirmUnlessYes(c, "Log out anyway?")
}

// unfinishedRuns is best effort.
func unfinishedRuns(ctx context.Context, path string, opts client.Options) []fleet.Dependent {
	ctx, cancel := context.WithTimeout(ctx, runsTimeout)
	defer cancel()
	cred, err := identity.LoadCredential(path)
	if err != nil {
		return nil
	}
	api, err := credentials.Open(ctx, cred, path, opts, func(string) {})
	if err != nil {
		return nil
	}
	defer api.Close()
	runs, _ := access.OwnRuns(ctx, api)
	return runs
}
