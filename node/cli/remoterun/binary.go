package remoterun

// Escaping protects the terminal from a host's output, but corrupts binary data. This file decides
// when output stays exact, and reports when it did not.

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode/utf8"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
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

// Alterations records how the printed output differs from what the hosts wrote.
//
// Only a result counts as corrupted: stdout, or the one stream that the user asked for. Beside it,
// stderr is a diagnostic, which is escaped like text whatever it contains.
type Alterations struct {
	escapedText bool
	binaryHost  string // the first host whose binary output was altered
}

// Verbatim returns output that is printed without a prefix. It is escaped unless raw is set.
func (a *Alterations) Verbatim(host, output string, raw bool) string {
	if !raw {
		a.recordAltered(host, output)
	}
	return a.escapeUnless(raw, output)
}

// Prefixed returns output as whole lines that start with prefix, so that a host cannot spoof
// another's output. That alters binary data even if raw is set.
func (a *Alterations) Prefixed(host, prefix, output string, raw bool) string {
	a.recordAltered(host, output)
	return prefixLines(prefix, a.escapeUnless(raw, output))
}

// recordAltered records that a host's output is about to be altered.
func (a *Alterations) recordAltered(host, output string) {
	if a.binaryHost == "" && IsBinary(output) {
		a.binaryHost = host
	}
}

func (a *Alterations) escapeUnless(raw bool, output string) string {
	if raw {
		return output
	}

	escaped := display.Escape(output)
	if escaped != output {
		a.escapedText = true
	}
	return escaped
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

// ReportAlterations explains on stderr how the output of a command was altered. If binary output
// was, the caller must not exit with 0.
func ReportAlterations(env *cmdenv.Env, a *Alterations, id fleet.CommandID) (corrupted bool) {
	unaltered := a.binaryHost == "" && !a.escapedText
	if unaltered || discardsOutput(env) {
		return false
	}

	if a.binaryHost == "" {
		if !env.OutTTY { // a terminal shows the escapes, and ignores --raw
			env.Notes([]string{"control characters or invalid UTF-8 in the output were escaped; use --raw to keep them"})
		}
		return false
	}

	host := display.EscapeCell(a.binaryHost)
	fmt.Fprintf(env.Err, "%s the output of %s is binary, and was altered for display\n", env.Paint(env.ErrTTY, cmdenv.Red, "error:"), host)
	env.Tellf("  for the exact bytes, redirect one host's output with --raw: fleet command output %s %s --raw > FILE\n", id, host)
	env.Tellf("  or save stdout and stderr of all hosts: fleet command export %s DIR\n", id)
	return true
}

// SavesExactly reports whether a single host's output goes to stdout unescaped even without --raw.
// A pipe never qualifies, because it often ends at a terminal.
func SavesExactly(env *cmdenv.Env, output string) bool {
	stdout := fileInfo(env.Out)
	if stdout == nil || !stdout.Mode().IsRegular() {
		return false
	}

	// After "> FILE 2>&1" the file is a log, which also gets fleet's own messages.
	if os.SameFile(stdout, fileInfo(env.Err)) {
		return false
	}

	// A few random bytes can pass for text in a legacy encoding, so both are kept.
	return !utf8.ValidString(output) || IsBinary(output)
}

func discardsOutput(env *cmdenv.Env) bool {
	stdout := fileInfo(env.Out)

	// On Windows, os.SameFile cannot tell pipes, consoles and the null device apart.
	if stdout == nil || stdout.Mode()&fs.ModeCharDevice == 0 || env.OutTTY {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err == nil && os.SameFile(stdout, null)
}

// fileInfo describes the open file behind a stream, or returns nil.
func fileInfo(w io.Writer) fs.FileInfo {
	if results, ok := w.(*cmdenv.Results); ok {
		w = results.W
	}
	file, ok := w.(*os.File)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil {
		return nil
	}
	return info
}

// nameOf returns the name of a result's host, or its ID if it has none.
func nameOf(i fleet.InvocationEvent) string { return cmdenv.FirstOf(i.Name, string(i.InstanceId)) }
