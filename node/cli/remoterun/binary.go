package remoterun

// Escaping protects the terminal from a host's output, but corrupts a copy of it. This file decides
// when output stays exact, and reports when it did not.

import (
	"cmp"
	"fmt"
	"strings"
	"unicode/utf8"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// A sniffer tells binary data from text. Text may have colors, and some bytes of a legacy encoding.
type sniffer struct {
	size     int
	invalid  int // bytes that are not UTF-8
	controls int // control characters that text does not use
	hasNUL   bool
}

const textControls = "\a\b\t\n\v\f\r\x1b"

func (s *sniffer) add(output string) {
	s.size += len(output)
	for output != "" {
		r, width := utf8.DecodeRuneInString(output)
		output = output[width:]

		switch {
		case r == 0:
			s.hasNUL = true
		case r == utf8.RuneError && width == 1:
			s.invalid++
		case r < ' ' && !strings.ContainsRune(textControls, r):
			s.controls++
		}
	}
}

func (s *sniffer) binary() bool {
	// Short data, such as a key, often has no NUL.
	fitsNoEncoding := s.invalid > 0 && s.controls > 0
	unreadable := s.invalid+s.controls > s.size/4
	return s.hasNUL || fitsNoEncoding || unreadable
}

// IsBinary reports whether output is data that escaping or a line prefix would corrupt.
func IsBinary(output string) bool {
	var s sniffer
	s.add(output)
	return s.binary()
}

// Alterations records whether printing has corrupted a result.
//
// A result is stdout, or the one stream that the user asked for. Beside it, stderr is a diagnostic, which
// is escaped whatever it contains. Text with headings or prefixes is a report, and so is text on a
// terminal or in a log. Escaping corrupts a report only if the output is binary.
type Alterations struct {
	host string // the first host whose result was corrupted
}

// Verbatim returns one host's output, to be printed to stdout without a prefix. If stdout is a copy of
// it, the output is either exact or recorded as corrupted.
func (a *Alterations) Verbatim(to Destination, host, output string, raw bool) string {
	switch {
	case raw, to == toFile, to != toTerminal && isHarmless(output):
		return output
	case to == toPipe:
		a.host = cmp.Or(a.host, host)
	default:
		a.recordAltered(host, output)
	}
	return display.Escape(output)
}

// harmlessControls matches what ordinary text has besides its characters: carriage returns, colors, and
// erasing the rest of the line.
var harmlessControls = lazyregexp.New(`\r|\x1b\[[0-9;]*m|\x1b\[K`)

// isHarmless reports whether output is safe in a pipe or log, which often ends at a terminal.
func isHarmless(output string) bool {
	text := output
	if strings.ContainsAny(text, "\r\x1b") { // much faster than the expression
		text = harmlessControls.ReplaceAllString(text, " ")
	}
	return display.Escape(text) == text
}

// Prefixed returns output as whole lines that start with prefix, so that a host cannot spoof
// another's output. That alters binary data even if raw is set.
func (a *Alterations) Prefixed(host, prefix, output string, raw bool) string {
	a.recordAltered(host, output)
	return prefixLines(prefix, escapeUnless(raw, output))
}

// recordAltered records that a host's output is about to be altered for a report.
func (a *Alterations) recordAltered(host, output string) {
	if a.host == "" && IsBinary(output) {
		a.host = host
	}
}

func escapeUnless(raw bool, output string) string {
	if raw {
		return output
	}
	return display.Escape(output)
}

func prefixLines(prefix, text string) string {
	var lines strings.Builder
	for line := range strings.Lines(text) {
		lines.WriteString(prefix)
		lines.WriteString(strings.TrimSuffix(line, "\n"))
		lines.WriteByte('\n')
	}
	return lines.String()
}

// ReportAlterations explains on stderr that the output of a command was corrupted. If it was, the caller
// must not exit with 0.
func ReportAlterations(env *cmdenv.Env, a *Alterations, id fleet.CommandID) (corrupted bool) {
	if a.host == "" || discardsOutput(env) {
		return false
	}

	host := display.EscapeCell(a.host)
	fmt.Fprintf(env.Err, "%s the output of %s is not plain text, and was altered for display\n", env.Paint(env.ErrTTY, cmdenv.Red, "error:"), host)
	env.Tellf("  for the exact bytes of one host, add --raw, or run: fleet command output %s %s --raw > FILE\n", id, host)
	env.Tellf("  or save stdout and stderr of all hosts: fleet command export %s DIR\n", id)
	return true
}

// nameOf returns the name of a result's host, or its ID if it has none.
func nameOf(i fleet.InvocationEvent) string { return cmdenv.FirstOf(i.Name, string(i.InstanceId)) }
