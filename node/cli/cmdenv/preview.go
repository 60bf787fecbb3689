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
func (e *Env) Previewed(name string, cmd *cli.Command) {
	if slices.Contains(guardedRemovals, name) {
		cmd.Flags = Flags([]cli.Flag{Opt.Force.Define("delete even what a window, association or other work uses")}, cmd.Flags)
	}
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
		c.Context = client.WithReviewer(c.Context, e.reviewerFor(c, name))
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

// guardedRemovals are the commands that need --force to remove what standing work uses.
var guardedRemovals = []string{"param rm", "document rm", "package rm", "baseline rm"}

// emptiesByMistake are the commands in which a typo can empty a template's list of hosts. Other commands that
// can empty it remove a host or someone's access, which must not be held up.
var emptiesByMistake = []string{"apply", "node label", "state put", "document put", "document label"}

// reviewerFor returns the reviewer of a command. It is like WarnOfConsequences, but refuses a change that empties a
// list of hosts, or removes something that is in use. A terminal asks instead.
func (e *Env) reviewerFor(c *cli.Context, command string) client.Reviewer {
	return func(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
		result, err := e.warnOfConsequences(ctx, api, changes)
		if err != nil {
			return err
		}
		has := func(effect string) bool {
			return slices.ContainsFunc(result.Consequences, func(one fleet.Consequence) bool { return one.Effect == effect })
		}

		guardsRemoval := slices.Contains(guardedRemovals, command) && !Opt.Force.Get(c)
		stopsWork := has(fleet.EffectStops) || len(result.InUse) > 0
		switch {
		case guardsRemoval && stopsWork:
			return e.confirmRemoval(result.InUse)
		case has(fleet.EffectEmpties) && e.InTTY && !Opt.Yes.Get(c):
			return e.Confirm("Leave that list empty?")
		case has(fleet.EffectEmpties) && slices.Contains(emptiesByMistake, command):
			return fleet.Errorf(fleet.Conflict, "the change would empty a list of hosts; nothing was changed").
				WithHint(`if the list may be empty, say so in the template: {{ range hosts "KEY=VALUE" | atLeast 0 }}`)
		}
		return nil
	}
}

// confirmRemoval refuses to remove definitions that are in use. The warnings have named any other work that stops.
func (e *Env) confirmRemoval(inUse []fleet.DefinitionInUse) error {
	problem := "it is in use"
	if len(inUse) > 0 {
		problem = fmt.Sprintf("association %s uses %s", inUse[0].Association, inUse[0].Name)
	}
	if e.InTTY {
		return e.Confirm("Delete it although " + problem + "?")
	}
	return fleet.Errorf(fleet.Conflict, "nothing was deleted, because %s", problem).
		WithHint("change or remove that work first, or add --force")
}

// WarnOfConsequences is a client.Reviewer that only prints warnings.
func (e *Env) WarnOfConsequences(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
	_, err := e.warnOfConsequences(ctx, api, changes)
	return err
}

func (e *Env) warnOfConsequences(ctx context.Context, api *client.Client,
	changes []fleet.ProposedChange) (*fleet.PreviewChangesResult, error) {
	result, err := standing.Preview(ctx, api, changes, consequencesOnly) // result is never nil
	if fleet.KindOf(err) == fleet.NoQuorum || ctx.Err() != nil {
		return result, err
	}

	// Any other failure must not prevent the change.
	if err != nil {
		e.Notes([]string{"cannot check what this change stops or narrows: " + err.Error()})
	}
	e.WarningLines(standing.SideEffects(result.Consequences))
	return result, nil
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
