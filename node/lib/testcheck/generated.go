package testcheck

import (
	"os"
	"strings"
	"testing"
)

// Generated checks that a page of the manual has want after its "Generated from here on" comment.
// With -update, it rewrites that part.
func Generated(t testing.TB, path, want string) {
	t.Helper()
	page, err := os.ReadFile(path)
	NoError(t, err)
	_, rest, _ := strings.Cut(string(page), "<!-- Generated from here on")
	switch _, got, found := strings.Cut(rest, "-->\n"); {
	case !found:
		t.Fatalf("%s has no generated part", path)
	case *Update:
		NoError(t, os.WriteFile(path, []byte(strings.TrimSuffix(string(page), got)+want), 0o644))
	case got != want:
		t.Errorf("%s is out of date: run this test with -update", path)
	}
}
