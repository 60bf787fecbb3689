package pkgexport

import (
	"context"
	"errors"

	"fleet/node/spec/patchspec"
)

// addNamed collects a package that the user has added to the export, and its dependencies. all
// lists every added package.
//
// The package is collected even if the host has it, or a later version, and so would install
// nothing. The user may want it for a downgrade, or for a host that the request does not describe.
func (r *resolver) addNamed(ctx context.Context, n patchspec.Named, all []patchspec.Named) error {
	versions, err := r.manager.NamedVersions(ctx, r.host.Packages, n)
	if err != nil {
		return err
	}
	if len(versions) == 0 {
		return errors.New("no repository has it")
	}

	// apt does not choose an older version of a dependency by itself, but the user may have added
	// that too. If it does not help, the first error is the one about this package.
	if aloneErr := r.add(ctx, nil, n); aloneErr != nil {
		if togetherErr := r.add(ctx, nil, all...); togetherErr != nil {
			return aloneErr
		}
	}

	for _, t := range versions {
		r.wanted[t] = true
	}
	return nil
}
