package commandcmd

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/ssm"
)

// findCommand resolves the argument COMMAND. It names the command that "last" selects, because
// the user may have sent a newer one than they remember.
func findCommand(env *cmdenv.Env, c *cli.Context, api *client.Client, text string) (fleet.CommandID, error) {
	id, err := run.Find(c.Context, api, text, run.Commands)
	if err != nil {
		return id, err
	}
	if text != run.Last || cmdenv.Opt.Quiet.Get(c) {
		return id, nil
	}

	cmd, err := run.Get(c.Context, api, id)
	if err != nil {
		return "", err
	}
	env.Say(fmt.Sprintf("%q is command %s", text, commandLine(env, *cmd)))
	return id, nil
}

// commandLine identifies a command in a message. The caller must escape it.
func commandLine(env *cmdenv.Env, cmd ssm.Command) string {
	age := display.Ago(env.Now(), fleet.Instant(cmd.RequestedDateTime))
	return fmt.Sprintf("%.8s (%s, %s, %s): %s", cmd.CommandId, cmd.Status, display.Count(cmd.TargetCount, "host"), age, display.Truncate(run.Summary(cmd), 60))
}

// maxRunningShown is how many unfinished commands are suggested for cancellation.
const maxRunningShown = 5

// reportNothingCancelled explains a cancellation that came too late. After "last", it lists the
// commands that the user may have meant.
func reportNothingCancelled(env *cmdenv.Env, c *cli.Context, api *client.Client, id fleet.CommandID) {
	env.Tellf("nothing to cancel: command %.8s has already finished on these hosts\n", id)
	if c.Args().First() != run.Last {
		return
	}

	running, err := run.OwnRunning(c.Context, api, maxRunningShown+1)
	if err != nil {
		env.Say("cannot list your running commands: " + err.Error())
		return
	}
	if len(running) == 0 {
		return
	}

	env.Say("your commands that are still running:")
	for _, cmd := range running[:min(len(running), maxRunningShown)] {
		env.Say("  " + commandLine(env, cmd))
	}
	if len(running) > maxRunningShown {
		env.Say("  and more: fleet command ls --status InProgress")
	}
	env.Say("to cancel the newest: fleet command cancel " + running[0].CommandId)
}
