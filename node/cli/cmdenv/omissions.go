package cmdenv

import (
	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/definition"
)

// ReportUnreadable names the objects that the command cannot handle because a newer release
// stored them. If there are any, the command exits with ExitPart instead of ExitDone.
func (e *Env) ReportUnreadable(all []definition.Unreadable) {
	e.WarningLines(operator.UnreadableWarnings(all))
	if len(all) > 0 {
		e.incomplete = true
	}
}

// CheckComplete returns the final error of a command; see ReportUnreadable.
func (e *Env) CheckComplete(err error) error {
	if err == nil && e.incomplete {
		return ExitError(ExitPart)
	}
	return err
}

// withOmissions runs a command's action. If the command only reads, its listings continue past
// unreadable objects. Other commands fail on one, so that no change rests on a partial list.
func (e *Env) withOmissions(c *cli.Context, action func() error) error {
	readOnly := c.Command != nil && FlagOf(c.Command, Opt.Stale.Name) != nil
	if !readOnly {
		return action()
	}

	ctx, omissions := operator.WithOmissions(c.Context)
	c.Context = ctx
	err := action()

	// A command that searches a list for its argument does not find an omitted object.
	if fleet.KindOf(err) == fleet.NotFound {
		for _, omitted := range omissions.All() {
			if omitted.Name == c.Args().First() {
				return omitted.Err()
			}
		}
	}

	e.ReportUnreadable(omissions.All())
	return err
}
