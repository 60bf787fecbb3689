package resource

// Input parsing and locking, shared by the file and user actions.

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"unicode"

	"fleet/node/document"
)

// inputReader reads inputs, and keeps the first error.
type inputReader struct {
	s   *step
	err error
}

func (in *inputReader) note(err error) { in.err = cmp.Or(in.err, err) }

func (in *inputReader) texts(name string) []string {
	texts, err := in.s.texts(name)
	in.note(err)
	return texts
}

func (in *inputReader) choice(name, absent string) string {
	word, err := in.s.choice(name, absent)
	in.note(err)
	return word
}

func (in *inputReader) flag(name string, absent bool) bool {
	on, err := in.s.flag(name, absent)
	in.note(err)
	return on
}

// line returns one line of text without the white space around it.
func (in *inputReader) line(name string) string {
	text, err := in.s.text(name)
	in.note(err)
	text = strings.TrimSpace(text)
	if strings.ContainsFunc(text, unicode.IsControl) {
		in.note(fmt.Errorf("input %s contains a control character", name))
	}
	return text
}

// path returns a clean absolute path, or "".
func (in *inputReader) path(name string) string {
	path := in.line(name)
	if path == "" {
		return ""
	}

	if runtime.GOOS == "windows" && !isOnDrive(path) {
		in.note(fmt.Errorf(`input %s: invalid value %.200q: expected a path on a drive, such as C:\app\app.conf`, name, path))
	}
	if !filepath.IsAbs(path) || slices.Contains(strings.Split(path, "/"), "..") {
		in.note(fmt.Errorf(`input %s: invalid value %.200q: expected an absolute path without ".."`, name, path))
	}
	return filepath.Clean(path)
}

// isOnDrive reports whether a Windows path names a file on a drive, and not a device such as NUL.
func isOnDrive(path string) bool {
	return document.IsWindowsPath(path) && filepath.IsLocal(filepath.Clean(path)[len(`C:\`):])
}

var resourceLocks = sync.OnceValue(func() (locks [64]chan struct{}) {
	for i := range locks {
		locks[i] = make(chan struct{}, 1)
	}
	return locks
})

// lockResource prevents two steps from changing a resource concurrently. Different names can
// map to the same lock, so to avoid deadlock a step must hold only one at a time.
func lockResource(ctx context.Context, name string) (release func(), err error) {
	locks := resourceLocks()
	lock := locks[crc32.ChecksumIEEE([]byte(name))%uint32(len(locks))]
	select {
	case lock <- struct{}{}:
		return func() { <-lock }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
