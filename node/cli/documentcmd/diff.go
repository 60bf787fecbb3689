package documentcmd

import (
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/lib/textdiff"
	"fleet/node/operator/folders"
	"fleet/node/spec/folder"
)

// "fleet diff" prints the changes that would make the fleet match a folder of definitions. withPlan
// compares the two. As with diff(1), exit code 1 means that there are differences.

// DiffCommand returns "fleet diff".
func DiffCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "diff", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "show what \"fleet apply\" would change",
		Description: `With --hosts, each online host reports what the folder's associations would change on it.
Nothing is stored or changed. Scripts without a check mode are listed as not checked.

Examples:
  fleet diff infra/
  fleet diff infra/ --hosts
  fleet diff infra/ --prune-path /app -o name

Exit codes: 0 no differences, 1 differences found, 2 request or a host's check failed, or
--strict found a mistake, 3 no quorum, 4 permission denied, 5 skipped definitions of a newer
release, or hosts or steps were not checked, 64 usage error`,
		Flags: cmdenv.Flags(pruneFlags("include what apply --prune would delete"),
			[]cli.Flag{opt.Hosts.Define("show what would change on each host")},
			strictFlag(), noSkipFlag(), cmdenv.QuietFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, func(env *cmdenv.Env, c *cli.Context) error {
		if opt.Hosts.Get(c) {
			return diffError(env, withPlan(env, c, forDiff, diffHosts))
		}
		return diffError(env, withPlan(env, c, forDiff, diff))
	})
}

// writeChangeWithDiff names a change and, for an updated definition, writes the lines that differ.
func writeChangeWithDiff(w io.Writer, f *folders.Change) {
	fmt.Fprintln(w, display.EscapeCell(f.String()))
	if f.Change != folders.Update || f.Type == folder.Labels {
		return
	}
	for _, line := range textdiff.Unified(f.Texts()) {
		fmt.Fprintln(w, "    "+display.Escape(line))
	}
	for _, line := range f.AttributeLines() {
		fmt.Fprintln(w, "    "+display.EscapeCell(line))
	}
}

func diff(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan) error {
	if err := printChanges(env, c, plan, writeChangeWithDiff); err != nil {
		return err
	}
	if len(plan.Changes) == 0 {
		return nil
	}

	warnOfChanges(env, c, api, plan)
	if len(plan.Skipped) > 0 {
		return cmdenv.ExitError(cmdenv.ExitPart) // there may be more differences
	}
	return cmdenv.ExitError(cmdenv.ExitFailed) // like diff(1)
}

// warnOfChanges warns about changes that apply would fail on, and about side effects. It stores nothing.
func warnOfChanges(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan) {
	env.WarningLines(plan.Obstacles(c.Context, api))
	reviewing := client.WithReviewer(c.Context, env.WarnOfConsequences)
	if _, err := api.Review(reviewing, plan.Rehearsal(api)); err != nil {
		env.Notes([]string{"cannot check what these changes stop or narrow: " + err.Error()})
	}
}

// diffError reports err and changes exit code 1 to 2, because diff uses 1 for "differences found".
func diffError(env *cmdenv.Env, err error) error {
	if err == nil || errors.As(err, new(cmdenv.ExitError)) {
		return err
	}
	code := env.Fail(err)
	if code == cmdenv.ExitFailed {
		code = cmdenv.ExitSome
	}
	return cmdenv.ExitError(code)
}
