package cmdenv

// Standing work is what the fleet keeps doing without an operator, such as maintenance windows and
// backup schedules. An unrelated change, such as removing a role, can stop it or take hosts out of it.
//
// Commands need no code of their own to warn about that. Before the API client sends a change, it
// passes it to the client.Reviewer in the context, which asks a voter for the consequences. If the
// reviewer returns an error, the change is not sent. That is how --dry-run works.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/standing"
)

// errDryRun ends a command at its first change.
var errDryRun = errors.New("dry run")

// Values for the last argument of standing.Preview.
const (
	failIfRejected   = true // fail as the changes themselves would
	consequencesOnly = false
)

// Previewed makes a command print the standing work that its change stops or narrows, and adds
// --dry-run. A command that makes several changes, or asks for confirmation, must call Rehearse
// first. It must not change anything else before its first request.
func (e *Env) Previewed(cmd *cli.Command) {
	if FlagOf(cmd, Opt.DryRun.Name) == nil {
		// In the help, the flag precedes the connection flags.
		isCredential := func(f cli.Flag) bool { return hasName(f, Opt.Credential.Name) }
		at := max(0, slices.IndexFunc(cmd.Flags, isCredential))
		dryRun := Opt.DryRun.Define("only show the standing work that this would stop or narrow")
		cmd.Flags = slices.Insert(slices.Clip(cmd.Flags), at, dryRun)
	}

	action := cmd.Action
	cmd.Action = func(c *cli.Context) error {
		if Opt.DryRun.Get(c) {
			return e.dryRunAction(c, action)
		}
		c.Context = client.WithReviewer(c.Context, e.reviewerFor(c))
		return action(c)
	}
}

// dryRunAction runs action up to its first change, and prints the consequences of that change.
func (e *Env) dryRunAction(c *cli.Context, action cli.ActionFunc) error {
	var preview *fleet.PreviewChangesResult // nil if the action ends before a change is previewed
	previewAndStop := func(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
		result, err := standing.Preview(ctx, api, changes, failIfRejected)
		if err != nil {
			return err
		}
		preview = result
		return errDryRun
	}
	c.Context = client.WithReviewer(c.Context, previewAndStop)

	err := action(c)
	if preview != nil {
		// The action's error is only the result of errDryRun.
		err = e.printPreview(c, preview)
	}
	if err == nil {
		e.Say("dry run: nothing was changed")
	}
	return err
}

// Rehearse previews all changes that do makes as one; see client.Client.Review.
func Rehearse(c *cli.Context, api *client.Client, do func(context.Context) error) (err error) {
	c.Context, err = api.Review(c.Context, do)
	return err
}

// reviewerFor returns the reviewer of a command. It is like WarnOfConsequences, but at a terminal it
// asks before a change that empties a list of hosts.
func (e *Env) reviewerFor(c *cli.Context) client.Reviewer {
	return func(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
		consequences, err := e.warnOfConsequences(ctx, api, changes)
		empties := slices.ContainsFunc(consequences, func(one fleet.Consequence) bool { return one.Effect == fleet.EffectEmpties })
		if empties && e.InTTY {
			return e.ConfirmUnlessYes(c, "Leave that list empty?")
		}
		return err
	}
}

// WarnOfConsequences is a client.Reviewer that only prints warnings.
func (e *Env) WarnOfConsequences(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
	_, err := e.warnOfConsequences(ctx, api, changes)
	return err
}

func (e *Env) warnOfConsequences(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) ([]fleet.Consequence, error) {
	result, err := standing.Preview(ctx, api, changes, consequencesOnly)
	if fleet.KindOf(err) == fleet.NoQuorum || ctx.Err() != nil {
		return nil, err
	}

	// Any other failure must not prevent the change. result is not nil even then.
	if err != nil {
		e.Notes([]string{"cannot check what this change stops or narrows: " + err.Error()})
	}
	e.WarningLines(standing.SideEffects(result.Consequences))
	return result.Consequences, nil
}

func (e *Env) printPreview(c *cli.Context, preview *fleet.PreviewChangesResult) error {
	write := func(w io.Writer) {
		for _, one := range preview.Consequences {
			fmt.Fprintln(w, display.EscapeCell(one.Message))
			if one.Remedy != "" {
				fmt.Fprintln(w, "  "+display.EscapeCell(one.Remedy))
			}
		}
		if len(preview.Consequences) == 0 {
			e.Say("found no standing work that this change stops or narrows")
		}
	}

	if Opt.Output.Get(c) == "" { // the command has no --output
		write(e.Out)
		return nil
	}
	names := operator.Map(preview.Consequences, func(one fleet.Consequence) string { return one.Name })
	return e.Print(c, Result{Value: preview, Names: slices.Compact(names), Table: write})
}

// WithCoverage makes a listing of one type of standing work warn about the hosts that are left
// out, and about what ends soon. The command must use Connected or WithClient.
func (e *Env) WithCoverage(cmd *cli.Command, typ string) {
	action := cmd.Action
	cmd.Action = func(c *cli.Context) error {
		e.afterAction = func(api *client.Client) {
			e.WarningLines(standing.Remarks(c.Context, api, typ, c.Args().First()))
		}
		return action(c)
	}
}
