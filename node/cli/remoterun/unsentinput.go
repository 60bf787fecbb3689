package remoterun

import (
	"cmp"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/run"
)

// ssh forwards stdin, and fleet run does so only with --stdin. It cannot refuse all other input,
// because that may feed the caller's own loop, as in: while read host; do ...; done <hosts.

// strictStdin is the variable with which a script opts in to refusing all unsent input.
const strictStdin = "FLEET_STRICT_STDIN"

// shellShebang matches the first line of a shell script.
var shellShebang = cmdenv.OnFirstUse(`^#!.*\b(a|ba|da|k|z)?sh\b`)

// checkUnsentInput stops a command that would get its redirected input with ssh, and may do harm
// without it. consumer is the program that is known to need the input, if any.
func checkUnsentInput(env *cmdenv.Env, c *cli.Context, consumer string) error {
	offersStdin := cmdenv.FlagOf(c.Command, "stdin") != nil // stored work has no input
	mayHaveInput := cmdenv.IsRedirected(env.In) && !cmdenv.IsEmptyFile(env.In)
	if !offersStdin || Opt.Stdin.Get(c) || !mayHaveInput {
		return nil
	}

	if consumer != "" || env.Getenv(strictStdin) == "1" {
		return cmdenv.Usagef("%s would get no input, because stdin is only sent with --stdin", cmp.Or(consumer, "the command")).
			WithHint("add --stdin for up to 96 KiB, use fleet exec for more, or add </dev/null to run it without input")
	}

	if cmdenv.Opt.Yes.Get(c) || cmdenv.Opt.DryRun.Get(c) {
		return nil
	}
	return confirmIfTyped(env)
}

// confirmIfTyped asks a person who has redirected the input of this very command at a prompt.
func confirmIfTyped(env *cmdenv.Env) error {
	if env.OpenTerminal == nil || cmdenv.IsPartlyRead(env.In) {
		return nil
	}
	in, out, err := env.OpenTerminal()
	if err != nil {
		return nil //nolint:nilerr // without a terminal, there is nobody to ask
	}
	defer in.Close()
	defer out.Close()

	if !cmdenv.IsForegroundJob(in) {
		return nil
	}
	terminal := &cmdenv.Env{In: in, InTTY: true, Err: out}
	return terminal.Confirm("stdin is only sent with --stdin. Run the command without input?")
}

// scriptFileConsumer returns the program in a script file that needs the waiting input, or "".
//
// Unlike a typed line, a file often has branches that it does not take. So an idle pipe does not
// count as input, and a prompt does not count as a need for it.
func scriptFileConsumer(env *cmdenv.Env, text, shell string) string {
	otherInterpreter := strings.HasPrefix(text, "#!") && !shellShebang().MatchString(text)
	if otherInterpreter || shell == run.PowerShell || !cmdenv.HasPendingInput(env.In) {
		return ""
	}
	return cmdenv.InputConsumerExceptPrompts(text)
}
