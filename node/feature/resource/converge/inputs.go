package converge

import (
	"cmp"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"unicode"

	"fleet/node/document"
)

// InputReader reads inputs, and keeps the first error.
type InputReader struct {
	s   *Step
	err error
}

// InputReader returns a reader for the step's inputs.
func (s *Step) InputReader() *InputReader { return &InputReader{s: s} }

// Err returns the first error.
func (in *InputReader) Err() error { return in.err }

// Note keeps err, unless there is an earlier error.
func (in *InputReader) Note(err error) { in.err = cmp.Or(in.err, err) }

// Texts is like Step.Texts.
func (in *InputReader) Texts(name string) []string {
	texts, err := in.s.Texts(name)
	in.Note(err)
	return texts
}

// Choice is like Step.Choice.
func (in *InputReader) Choice(name, absent string) string {
	word, err := in.s.Choice(name, absent)
	in.Note(err)
	return word
}

// Flag is like Step.Flag.
func (in *InputReader) Flag(name string, absent bool) bool {
	on, err := in.s.Flag(name, absent)
	in.Note(err)
	return on
}

// Line returns one line of text without the white space around it.
func (in *InputReader) Line(name string) string {
	text, err := in.s.Text(name)
	in.Note(err)
	text = strings.TrimSpace(text)
	if strings.ContainsFunc(text, unicode.IsControl) {
		in.Note(fmt.Errorf("input %s contains a control character", name))
	}
	return text
}

// Path returns a clean absolute path, or "".
func (in *InputReader) Path(name string) string {
	path := in.Line(name)
	if path == "" {
		return ""
	}

	if runtime.GOOS == "windows" && !isOnDrive(path) {
		in.Note(fmt.Errorf(`input %s: invalid value %.200q: expected a path on a drive, such as C:\app\app.conf`, name, path))
	}
	if !filepath.IsAbs(path) || slices.Contains(strings.Split(path, "/"), "..") {
		in.Note(fmt.Errorf(`input %s: invalid value %.200q: expected an absolute path without ".."`, name, path))
	}
	return filepath.Clean(path)
}

// isOnDrive reports whether a Windows path names a file on a drive, and not a device such as NUL.
func isOnDrive(path string) bool {
	return document.IsWindowsPath(path) && filepath.IsLocal(filepath.Clean(path)[len(`C:\`):])
}
