package cli

import "github.com/urfave/cli/v2"

func (e *env) shellCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "shell", Category: categoryDaily, Usage: "a shell on one host", ArgsUsage: "[USER@]HOST",
		Description: `It needs no SSH port and no key on the host, and the host may be behind a firewall
that lets nobody in. "fleet session ls" shows it, with what was done.

HOST is a name, an ID or NAME.FLEET.

At the start of a line, ~. disconnects and ~~ sends one tilde. The client also
disconnects if the host does not respond for 90 seconds.

Examples:
  fleet shell web1
  fleet shell deploy@web1 --reason "disk full, ticket 4711"

Exit codes: 0 the last command of the shell succeeded, else its own code; 255
there was no session, or it broke off, 64 usage`,
		Flags: shellFlags(),
	}, 1, 1, e.shell)
}

func (e *env) shell(c *cli.Context) error {
	return e.inSession(c, remoteProgram{terminal: e.inTTY && e.outTTY})
}
