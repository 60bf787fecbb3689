package pkgexport

import (
	"context"
	"errors"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// fixedClosure is a host on which every installation has the same result.
type fixedClosure struct {
	imitation
	err error
}

func (c fixedClosure) Closure(context.Context, []patchspec.Package, []patchspec.Target, []patchspec.Named) ([]patchspec.Step, error) {
	return nil, c.err
}

func (fixedClosure) NamedVersions(_ context.Context, _ []patchspec.Package, n patchspec.Named) ([]patchspec.Target, error) {
	return []patchspec.Target{{Name: n.Name, Arch: "all", Version: "1"}}, nil
}

func TestAddedPackageWarnsInAnyHostOrder(t *testing.T) {
	conflict := errors.New("conflict")
	jq := patchspec.Named{Name: "jq"}
	host := new(patchscan.Found)
	host.Product = "Debian12"
	want := []string{"Debian12: some hosts cannot install jq: conflict"}

	for _, results := range [][]error{{nil, conflict}, {conflict, nil}} {
		x := &Export{added: map[patchspec.Named]error{jq: errors.New("not tried")}}
		for _, err := range results {
			testcheck.NoError(t, x.addWantedVersions(t.Context(), newChoice(fixedClosure{err: err}, host.Product), host, systemBaselines{}))
		}
		if x.added[jq] != nil || !slices.Equal(x.Notes, want) {
			t.Errorf("results %v: error %v, notes %q; want only %q", results, x.added[jq], x.Notes, want)
		}
	}
}
