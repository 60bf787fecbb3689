package sessioncmd

import (
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
)

// ShellCommand returns "fleet shell".
func ShellCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "shell", Category: cmdenv.CategoryDaily, Usage: "open a shell on a host", ArgsUsage: "[USER@]HOST",
		Description: `Opens an interactive shell. The host needs no SSH port or key, and its firewall may
block all inbound connections. "fleet session ls" lists the session.

HOST is a name, an ID or NAME.FLEET.

At the start of a line, ~. disconnects and ~~ sends one tilde. The client also
disconnects if the host does not respond for 90 seconds.

Examples:
  fleet shell web1
  fleet shell deploy@web1 --reason "disk full, ticket 4711"

Exit codes: 0 success, otherwise the shell's exit code;
255 connection failed or lost, 64 usage error`,
		Flags: shellFlags(),
	}, cmdenv.MinArgs(1), shell)
}

func shell(env *cmdenv.Env, c *cli.Context) error {
	if c.NArg() > 1 { // as with ssh
		return cmdenv.Usagef("fleet shell does not take the argument %q", c.Args().Get(1)).
			WithHint("run one command with: fleet exec %s -- %s", c.Args().First(), cmdenv.ExactLine(c.Args().Tail()))
	}
	return runInSession(env, c, remoteProgram{terminal: env.InTTY && env.OutTTY})
}

// ExecCommand returns "fleet exec".
func ExecCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "exec", Category: cmdenv.CategoryDaily, Usage: "run a program on one host, attached to this terminal or pipe",
		ArgsUsage: "[USER@]HOST -- PROGRAM [ARGUMENT...]",
		Description: `Runs a program and passes its stdin, stdout, stderr and exit code through unchanged.
The host needs no SSH port or key, and its firewall may block all inbound
connections.

Several words arrive unchanged. A single word is a script for the user's shell, so
quote the whole command to use pipes and patterns.

HOST is a name, an ID or NAME.FLEET. With -t, stderr is merged into stdout, and the
program does not see the end of piped input.

After the program exits, exec waits for the end of its output. If a background
process keeps the output open, exec returns after 10 seconds of silence or a minute
in total, and reports the cut on stderr. If signal N kills the program, the exit code
is 128+N.

The command line is recorded in the audit trail, so pass secrets on stdin.
For many hosts, or for work that must survive a disconnect, use "fleet run".

Examples:
  fleet exec web1 -- systemctl status nginx
  fleet exec -t web1 -- top
  fleet exec postgres@db1 -- pg_dump shop > shop.sql
  fleet exec web1 -- 'ls /var/log | wc -l'

Exit codes: 0 success, otherwise the program's exit code;
255 connection failed or lost, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Tty.Define("run the program in a terminal, even if stdin is not one (like ssh -tt)", "t"),
		}, cmdenv.ArgsFlag(), shellFlags()),
	}, cmdenv.MinArgs(2), exec)
}

func exec(env *cmdenv.Env, c *cli.Context) error {
	mode, err := env.ArgsMode(c)
	if err != nil {
		return err
	}
	words := c.Args().Tail()
	if err := env.CheckOperators(words, mode); err != nil {
		return err
	}

	program := remoteProgram{command: cmdenv.ExactLine(words), unixCommand: cmdenv.LoginShellLine(words), terminal: opt.Tty.Get(c)}
	if cmdenv.IsScript(words, mode) {
		program.command = strings.Join(words, " ")
		program.unixCommand = program.command
	}
	if strings.TrimSpace(program.command) == "" { // an empty command would open a shell
		return cmdenv.Usagef("the command is empty").WithHint("for an interactive shell, use fleet shell")
	}
	return runInSession(env, c, program)
}
