package pkgmanager

import (
	"context"
	"errors"
	"os"
	"testing"

	"fleet/node/spec/patchspec"
)

// flakyDatabase fails the first query for its packages.
type flakyDatabase struct {
	Manager
	packages []patchspec.Package
	failed   bool
}

func (d *flakyDatabase) Installed(context.Context) ([]patchspec.Package, error) {
	if !d.failed {
		d.failed = true
		return nil, os.ErrDeadlineExceeded
	}
	return d.packages, nil
}

func TestFailedRetryReportsNoChanges(t *testing.T) {
	installed := []patchspec.Package{{Target: patchspec.Target{Name: "bash", Arch: "x86_64", Version: "5.1-1"}}}
	e := &Ensurer{m: &flakyDatabase{packages: installed}}

	// This is the state after a commit that found the database locked.
	c := &packageChange{ensurer: e, before: installed, started: true}
	failure := c.attempt(t.Context())
	changes, err := c.outcome(t.Context(), failure)
	if len(changes) > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("changes %q, error %v; want only the query's error", changes, err)
	}
}
