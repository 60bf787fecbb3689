package cli

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator/run"
)

// Limits of what travels with a command. Input becomes a third longer on its way.
const (
	maxScript = run.MaxScript
	maxInput  = 96 << 10
)

// script reads the text, shell, arguments and input of a script: from the words of the
// command line, a file, or what is piped in.
func (e *env) script(c *cli.Context) (s run.Script, err error) {
	words := c.Args().Slice()
	path, what, shell := c.String("script"), "--script", c.String("shell")
	mode, err := e.argsMode(c)
	if err != nil {
		return s, err
	}
	var text string
	switch {
	case path != "" && len(words) > 0 && c.String("args") == argsJoin:
		return s, usagef("--args join cannot be used with --script").WithHint("a script's arguments are always passed unchanged")
	case path == "" && len(words) == 1 && words[0] == "-":
		path, what, words = "-", "stdin", nil
	case path == "" && len(words) > 0:
		if text, shell, err = e.commandLine(words, mode, shell); err != nil {
			return s, err
		}
		words = nil
	case path == "" && (e.inTTY || c.Bool("stdin")):
		return s, usagef("no command specified").WithHint(run.SendHint)
	case path == "":
		path, what = "-", "stdin"
	}
	if path == "-" && c.Bool("stdin") {
		return s, usagef("stdin cannot be both the script and its input").WithHint("use --script FILE --stdin")
	}
	if path != "" {
		if text, err = e.scriptFile(path, what); err != nil {
			return s, err
		}
	}
	if shell == run.PowerShell && (c.Bool("stdin") || len(words) > 0) {
		return s, usagef("PowerShell scripts do not support --stdin or arguments").WithHint("pass values with --env NAME=VALUE")
	}
	s = run.Script{Text: text, Shell: shell, Args: words}
	if c.Bool("stdin") {
		s.Input, err = e.readScriptInput("-", "--stdin", maxInput)
	}
	return s, err
}

// readScriptInput reads a script or its standard input.
func (e *env) readScriptInput(path, what string, limit int64) ([]byte, error) {
	b, err := e.readBytes(path, limit)
	switch {
	case fleet.KindOf(err) == fleet.TooLarge:
		return nil, fleet.Errorf(fleet.TooLarge, "%w", err).WithHint("copy the file to the hosts with fleet cp, then use it there")
	case err != nil:
		return nil, fleet.Errorf(fleet.Invalid, "%s: %w", what, err)
	}
	return b, nil
}

func (e *env) scriptFile(path, what string) (string, error) {
	b, err := e.readScriptInput(path, what, maxScript)
	if err != nil {
		return "", err
	}
	text, err := run.ScriptText(b, what)
	switch {
	case err != nil:
		return "", err
	case strings.TrimSpace(text) == "" && path == "-":
		return "", usagef("no command specified, and stdin is empty").WithHint(run.SendHint)
	case strings.TrimSpace(text) == "":
		return "", usagef("%s: the file is empty", what)
	}
	return text, nil
}

// reserved are words that shells have for themselves.
var reserved = strings.Fields("if then else elif fi for while until do done case esac select function time coproc in end switch foreach")

// shellWord is run.Quote for those who read it: only what needs quotes has them.
func shellWord(w string) string {
	special := func(r rune) bool {
		return !(r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || strings.ContainsRune("/.-_:%@,+", r) ||
			r == '=' && w[0] == '-') // else it may be an assignment
	}
	if w == "" || strings.ContainsFunc(w, special) || slices.Contains(reserved, w) {
		return run.Quote(w)
	}
	return w
}
