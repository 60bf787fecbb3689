package cli

import (
	"bytes"
	"encoding/base64"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
)

// Limits of what travels with a command. Input becomes a third longer on its way.
const (
	maxScript = 128 << 10
	maxInput  = 96 << 10
)

// script is what the shell of the hosts is given, as lines, and which shell: the
// words of the command line, a file, or what is piped in.
func (e *env) script(c *cli.Context, words []string) (lines []string, shell string, err error) {
	path, what, shell := c.String("script"), "--script", c.String("shell")
	mode, err := e.argsMode(c)
	if err != nil {
		return nil, "", err
	}
	var text string
	switch {
	case path != "" && len(words) > 0 && c.String("args") == argsJoin:
		return nil, "", usagef("--args join cannot be used with --script").withHint("a script's arguments are always passed unchanged")
	case path == "" && len(words) == 1 && words[0] == "-":
		path, what, words = "-", "the standard input", nil
	case path == "" && len(words) > 0:
		if text, shell, err = e.commandLine(words, mode, shell); err != nil {
			return nil, "", err
		}
		words = nil
	case path == "" && (e.inTTY || c.Bool("stdin")):
		return nil, "", usagef("what should run?").withHint(sayWhatRunsHint)
	case path == "":
		path, what = "-", "the standard input"
	}
	if path == "-" && c.Bool("stdin") {
		return nil, "", usagef("the standard input cannot be the script and its input").withHint("--script FILE --stdin")
	}
	if path != "" {
		if text, err = e.scriptFile(path, what); err != nil {
			return nil, "", err
		}
	}
	if !c.Bool("stdin") && len(words) == 0 {
		return []string{text}, shell, nil
	}
	if shell == shellPowerShell {
		return nil, "", usagef("PowerShell gets no --stdin and no arguments").withHint("--env NAME=VALUE brings values")
	}
	var input []byte
	if c.Bool("stdin") {
		if input, err = readUpTo(e.in, "--stdin", maxInput); err != nil {
			return nil, "", err
		}
	}
	lines, err = carry(text, shell, words, input)
	return lines, shellSh, err
}

// readUpTo reads all of r, or refuses it.
func readUpTo(r io.Reader, what string, most int) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, int64(most)+1))
	switch {
	case err != nil:
		return nil, fleet.Errorf(fleet.Invalid, "%s: %w", what, err)
	case len(b) > most:
		return nil, fleet.Errorf(fleet.TooLarge, "%s: it is over %s", what, size(uint64(most))).
			WithHint("put the file on the hosts another way, and run it there")
	}
	return b, nil
}

func (e *env) scriptFile(path, what string) (string, error) {
	src := e.in
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", fleet.Errorf(fleet.Invalid, "--script: %w", err)
		}
		defer f.Close() //nolint:errcheck // nothing is written
		src = f
	}
	b, err := readUpTo(src, what, maxScript)
	if err != nil {
		return "", err
	}
	text, err := scriptText(b, what)
	switch {
	case err != nil:
		return "", err
	case strings.TrimSpace(text) == "" && path == "-":
		return "", usagef("what should run? The standard input is empty").withHint(sayWhatRunsHint)
	case strings.TrimSpace(text) == "":
		return "", usagef("%s: it is empty", what)
	}
	return text, nil
}

// scriptText reads a script as people save it: what an editor adds, a shell takes for
// a part of names.
func scriptText(b []byte, what string) (string, error) {
	if windows := bytes.Count(b, []byte("\r\n")); windows > 0 && windows < bytes.Count(b, []byte("\n")) {
		before, _, _ := bytes.Cut(b, []byte("\r\n"))
		return "", usagef("%s: line %d ends as on Windows, in CR and LF, and others do not", what, 1+bytes.Count(before, []byte("\n"))).
			withHint("make them alike, as dos2unix does; to print a CR, write printf '\\r'")
	}
	text, err := savedtext.Decode(b)
	if err == nil {
		err = checkText(string(text))
	}
	if err != nil {
		return "", usagef("%s cannot travel: %s", what, err).withHint("bytes that are no text travel by --stdin")
	}
	return strings.TrimSuffix(string(text), "\r"), nil
}

// quoteWord writes a word so that a shell takes it as it is.
func quoteWord(w string) string { return "'" + strings.ReplaceAll(w, "'", `'\''`) + "'" }

// reserved are words that shells have for themselves.
var reserved = strings.Fields("if then else elif fi for while until do done case esac select function time coproc in end switch foreach")

// shellWord is quoteWord for those who read it: only what needs quotes has them.
func shellWord(w string) string {
	special := func(r rune) bool {
		return !(r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || strings.ContainsRune("/.-_:%@,+", r) ||
			r == '=' && w[0] == '-') // else it may be an assignment
	}
	if w == "" || strings.ContainsFunc(w, special) || slices.Contains(reserved, w) {
		return quoteWord(w)
	}
	return w
}

// carrier is how a script begins that brings another one.
const carrier = `set -e; cat >"$0.run" <<'`

// carry makes a script that gives another one its arguments and its input. Hosts
// of every release run it, and none runs the other without them.
func carry(script, shell string, args []string, input []byte) ([]string, error) {
	end := "END"
	for strings.Contains(script, end) {
		end += "_"
	}
	run := `/bin/sh "$0.run"`
	switch {
	case shell == shellBash:
		run = `bash "$0.run"`
	case shell == shellAuto && strings.HasPrefix(script, "#!"):
		run = `"$0.run"`
	}
	for _, a := range args {
		if err := checkText(a); err != nil {
			return nil, usagef("the argument %.64q: %s", a, err)
		}
		run += " " + quoteWord(a)
	}
	return []string{
		carrier + end + "'", strings.TrimSuffix(script, "\n"), end,
		`chmod 700 "$0.run"; base64 -d >"$0.in" <<'END'`, base64.StdEncoding.EncodeToString(input), "END",
		"exec " + run + ` <"$0.in"`,
	}, nil
}
