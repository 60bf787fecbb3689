package cmdenv

import (
	"cmp"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
)

// ExitPartial records that the command leaves part of its work undone. It continues with the rest,
// and then exits with code instead of ExitDone. The caller must say what is left out.
func (e *Env) ExitPartial(code int) { e.partialExit = cmp.Or(e.partialExit, code) }

// CheckComplete returns the final error of a command; see ExitPartial.
func (e *Env) CheckComplete(err error) error {
	if err == nil && e.partialExit != ExitDone {
		return ExitError(e.partialExit)
	}
	return err
}

// ReportUnreadable names the objects that the command cannot handle because a newer release
// stored them. If there are any, the command exits with ExitPart.
func (e *Env) ReportUnreadable(all []definition.Unreadable) {
	e.WarningLines(operator.UnreadableWarnings(all))
	if len(all) > 0 {
		e.ExitPartial(ExitPart)
	}
}

// watchForSkippedHosts makes a command exit with ExitSome if the caller's roles forbid it on some of
// the hosts that it selects. The selection's notes name them.
func (e *Env) watchForSkippedHosts(c *cli.Context) {
	c.Context = targets.OnSkip(c.Context, func() { e.ExitPartial(ExitSome) })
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
