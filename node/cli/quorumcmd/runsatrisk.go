package quorumcmd

import (
	"context"
	"fmt"
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/voters"
	"fleet/node/protocol/voterplan"
)

// warnOfRunsAtRisk names the running work that a change of voters can end.
func warnOfRunsAtRisk(ctx context.Context, env *cmdenv.Env, change *voters.Change, plan *voterplan.Plan) {
	runs, err := change.RunsAtRisk(ctx, plan)
	if err != nil {
		env.Say("cannot check for running windows, rollouts and runbooks: " + err.Error())
		return
	}

	for i := range runs {
		run := &runs[i]
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("this change can end run %s of %s %s as failed", display.ShortRunID(run), strings.ToLower(run.Type), run.Name),
			Remedy:  "let it finish first, or upgrade all voters to 0.6.0, which keeps it running",
		}})
	}
}
