package runcmd

import (
	"context"
	"fmt"

	"fleet/node/document"
	"fleet/node/spec/actions"
)

// run calls the plugin of a step, unless a dry run or a check must leave the step out.
func (p Plugins) run(ctx context.Context, t *Task) Outcome {
	s := t.Step
	if s.DryRun == document.DryRunSkip {
		return Skip("%s changes nothing", s.Action)
	}
	if s.DryRun == document.DryRunUnknown {
		fmt.Fprintf(t.Stdout, "%sstep %s: %s\n", document.NotCheckedPrefix, s.Name, whyNotChecked(s))
		o := Skip("%s", whyNotChecked(s))
		o.Unsupported = o.Reason
		return o
	}

	o := p[s.Action].Run(ctx, t)
	if s.DryRun == document.RealRun {
		return o
	}

	if actions.CheckRules[s.Action] == actions.CheckByScript {
		fmt.Fprintln(t.Stdout) // an unfinished line would hide the prefix of the next step's report
	}
	if o.AsksForReboot() {
		return failed("exit code %d requests a reboot during a check", o.Code)
	}
	return o
}

func whyNotChecked(s *document.Step) string {
	if actions.CheckRules[s.Action] == actions.CheckByScript {
		return "the script has no check mode"
	}
	return "the effect of " + s.Action + " cannot be predicted"
}
