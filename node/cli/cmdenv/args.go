package cmdenv

// This file turns the words after "--" into a line for the remote shell. One word is a script, and
// several words are a program and its exact arguments. ambiguous.go has the lines that are refused.

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/spec/bashism"
)

// Values of --args and FLEET_ARGS.
const (
	ArgsAuto  = "auto"  // ArgsJoin for one word, and ArgsExact for several unless they are ambiguous
	ArgsExact = "exact" // each word is one argument, unchanged
	ArgsJoin  = "join"  // the words are joined with spaces, as ssh does
)

const argsVariable = "FLEET_ARGS"

// ArgsModes lists the values of --args.
var ArgsModes = []string{ArgsExact, ArgsJoin, ArgsAuto}

// ArgsFlag returns the --args flag.
func ArgsFlag() []cli.Flag {
	return []cli.Flag{Opt.Args.Define("`MODE` for the words after --: exact (pass each unchanged), join (join for the shell, like ssh) or auto (" + argsVariable + ")")}
}

// ArgsMode returns the value of --args, or else of FLEET_ARGS.
func (e *Env) ArgsMode(c *cli.Context) (string, error) {
	from, mode := "--args", Opt.Args.Get(c)
	if !Opt.Args.IsSet(c) {
		from, mode = argsVariable, FirstOf(e.Getenv(argsVariable), ArgsAuto)
	}
	if !slices.Contains(ArgsModes, mode) {
		return "", UnknownValue(from, mode, ArgsModes...)
	}
	return mode, nil
}

// IsScript reports whether the host's shell is to interpret the words.
func IsScript(words []string, mode string) bool {
	return mode == ArgsJoin || (mode == ArgsAuto && len(words) == 1)
}

// CommandLine returns the script for the words of "fleet run", and the shell that must run it.
func (e *Env) CommandLine(words []string, mode, shell string) (line, useShell string, err error) {
	joined := strings.Join(words, " ")
	if strings.TrimSpace(joined) == "" {
		return "", "", Usagef("the command is empty").WithHint(run.SendHint)
	}
	if IsScript(words, mode) {
		line, err = run.ScriptText([]byte(joined), "the command")
		return line, shell, err
	}

	if err := operator.CheckText(joined); err != nil {
		return "", "", Usagef("invalid command: %s", err).WithHint("send binary data with --stdin")
	}
	if err := e.CheckOperators(words, mode); err != nil {
		return "", "", err
	}
	if err := e.checkShellSyntax(words, mode); err != nil {
		return "", "", err
	}

	if shell == run.PowerShell {
		return powerShellLine(words), shell, nil
	}
	line = posixLine(words)
	if shell == run.Auto && !isPortable(words) {
		// On Windows, run.Auto would select PowerShell. Such a host must fail instead.
		return bashism.Switch(line), run.Sh, nil
	}
	return line, shell, nil
}
