// Package testcheck has assertions that the tests of several packages share. It
// defines the -update flag, so only tests may import it.
package testcheck

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

// Update is the -update flag.
var Update = flag.Bool("update", false, "rewrite the golden files")

// Golden compares got with testdata/name, or writes it there with -update.
func Golden(t testing.TB, name string, got []byte) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *Update {
		if err := errors.Join(os.MkdirAll("testdata", 0o755), os.WriteFile(path, got, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s changed (a change to a released format needs a new version):\n got %q\nwant %q", path, got, want)
	}
}

// Corpora returns the directories in testdata/corpus, one for each release. It fails if there is none.
func Corpora(t testing.TB) []string {
	t.Helper()
	dirs, err := filepath.Glob("testdata/corpus/*")
	NoError(t, err)
	if len(dirs) == 0 {
		t.Fatal("testdata/corpus is empty")
	}
	return dirs
}

// CorporaSince is like Corpora, for a format that the given release introduced.
func CorporaSince(t testing.TB, release string) []string {
	t.Helper()
	dirs := Corpora(t)
	first := slices.Index(dirs, filepath.Join("testdata", "corpus", release))
	if first < 0 {
		t.Fatalf("testdata/corpus has no release %s", release)
	}
	return dirs[first:]
}

// ChildInput returns the absolute path of a file that only a child process reads. Go's test cache
// cannot see that, and would report a stale pass after the file changes, so this reads it too.
func ChildInput(t testing.TB, name string) string {
	t.Helper()
	_, err := os.ReadFile(name)
	NoError(t, err)

	path, err := filepath.Abs(name)
	NoError(t, err)
	return path
}

// HexLines formats bytes for a golden file that a person can compare.
func HexLines(b []byte) (out []byte) {
	for line := range slices.Chunk(b, 32) {
		out = append(hex.AppendEncode(out, line), '\n')
	}
	return out
}

// Error checks that err is of the given kind and that its message contains part.
func Error(t testing.TB, err error, kind fleet.Kind, part string) {
	t.Helper()
	if err == nil {
		t.Fatalf("accepted; want an error of kind %s with %q", kind, part)
	}
	if fleet.KindOf(err) != kind || !strings.Contains(err.Error(), part) {
		t.Errorf("got %q of kind %s; want kind %s with %q", err, fleet.KindOf(err), kind, part)
	}
}

// NoError stops the test if err is not nil.
func NoError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Long moves a test from "make test" to "make test-long". Call it in the test function itself.
func Long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("runs in make test-long")
	}
}

// Longest is like Long, but CI skips the test too; "make test-all" runs it. Use it only if
// another test covers the same feature.
func Longest(t *testing.T) {
	t.Helper()
	if testing.Short() || os.Getenv("SKIP_LONGEST") != "" {
		t.Skip("runs in make test-all")
	}
}

// Size returns quick in "make test" and full in "make test-long", such as the number of
// seeds of a randomized test. Call it in the test function itself.
func Size[T any](quick, full T) T {
	if testing.Short() {
		return quick
	}
	return full
}
