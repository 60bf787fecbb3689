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
	"fleet/node/trust/ops"
)

// runsTimeout limits the search for unfinished runs, because logging out must work without the fleet.
const runsTimeout = 3 * time.Second

// confirmStoppingWork warns about the runs, tokens and jobs that a logout can stop, and asks in a terminal.
func confirmStoppingWork(env *cmdenv.Env, c *cli.Context, name string, opts client.Options) error {
	warnings := logoutWarnings(c.Context, env.Store().Path(name), opts)
	env.WarningLines(warnings)
	if len(warnings) == 0 || !env.InTTY {
		return nil
	}
	return env.ConfirmUnlessYes(c, "Log out anyway?")
}

// logoutWarnings is best effort. If the fleet cannot be reached, the logout stops nothing.
func logoutWarnings(ctx context.Context, path string, opts client.Options) (warnings []fleet.Warning) {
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
	for _, run := range runs {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("your %s %.8s has not finished; logging out stops it if you started it on this machine", run.Type, run.Name),
			Remedy:  "wait for it; work that a service account owns does not need your login",
		})
	}

	activations, _ := access.UsableActivations(ctx, api, api.Operator())
	for _, a := range activations {
		warnings = append(warnings, fleet.Warning{
			Message: "logging out ends your join token " + a.ActivationId + " if you created it on this machine",
			Remedy:  "to keep it, stay logged in until its hosts have joined",
		})
	}

	// Only the hosts know whether there are any jobs.
	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller); err == nil && caller.Account != nil {
		warnings = append(warnings, fleet.Warning{
			Message: "logging out kills any tmux and nohup jobs that you left running as " + caller.Account.Name,
			Remedy:  "to keep them, stay logged in until they finish",
		})
	}
	return warnings
}
