//go:build upgrade

package apicheck

import (
	"os"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/scripts/upgrade"
)

const (
	treeRoot     = "../.."
	acceptedFile = "accepted.txt"
)

// A program that uses the library of the last release must compile with this tree, except for the
// accepted breaks.
func TestReleasedLibrary(t *testing.T) {
	accepted, err := os.ReadFile(acceptedFile)
	testcheck.NoError(t, err)

	breaks, err := Breaks(upgrade.Source(t, upgrade.Last), treeRoot)
	testcheck.NoError(t, err)

	unaccepted, stale := Unexpected(breaks, string(accepted))
	if len(unaccepted) > 0 {
		t.Errorf("these changes are incompatible with release %s; undo them, or paste them into scripts/apicheck/%s:\n%s",
			upgrade.Last, acceptedFile, strings.Join(unaccepted, "\n"))
	}
	if len(stale) > 0 {
		t.Errorf("these lines match no change since release %s; delete them from scripts/apicheck/%s:\n%s",
			upgrade.Last, acceptedFile, strings.Join(stale, "\n"))
	}
}
