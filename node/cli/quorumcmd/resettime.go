package quorumcmd

import (
	"fmt"
	"strings"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/raftfsm"
)

// showTimeReset lists everything that --reset-time ends, deletes or cannot correct.
func showTimeReset(env *cmdenv.Env, reset *raftfsm.TimeResetEffects) {
	row := func(label, text string) {
		if text != "" {
			fmt.Fprintf(env.Err, "%-18s %s\n", label, display.EscapeCell(text))
		}
	}

	row("fleet time", "goes back from "+reset.From.Format(time.RFC3339)+" to "+reset.To.Format(time.RFC3339))
	row("leases that end", joinNames(reset.Leases))
	row("tokens that end", joinNames(reset.Activations))
	row("silences that end", joinNames(reset.Silences))
	for _, o := range reset.Operators {
		if o.Expired {
			row("operator", string(o.Name)+" stays expired")
		} else {
			row("operator", string(o.Name)+" expires at "+o.Until.Format(time.RFC3339))
		}
	}
	if reset.Commands+reset.WindowRuns > 0 {
		row("history", fmt.Sprintf("loses %s and %s from the future; the audit trail keeps them",
			display.Count(reset.Commands, "command"), display.Count(reset.WindowRuns, "window run")))
	}
	row("check dates in", joinNames(reset.Definitions))
}

func joinNames[T ~string](names []T) string {
	words := make([]string, len(names))
	for i, name := range names {
		words[i] = string(name)
	}
	return strings.Join(words, ", ")
}
