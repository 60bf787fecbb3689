package agentcmd

import (
	"context"
	"fmt"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/operator/setup"
)

// startService applies the plan and reports the result.
func startService(ctx context.Context, env *cmdenv.Env, p *setup.Plan) error {
	took, log, err := p.Apply(ctx, env.ReadyTimeout)
	if len(log) > 0 {
		fmt.Fprintln(env.Err, "last lines of the agent's log:")
	}
	for _, line := range log {
		fmt.Fprintf(env.Err, "  %s\n", display.EscapeCell(line))
	}
	if err == nil {
		fmt.Fprintf(env.Out, "service     ready after %s, started at boot\n", display.Short(took))
	}
	return err
}
