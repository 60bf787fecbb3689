package bundles

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// Advisories returns the paths of a bundle's advisory files, after it has verified them.
func (f *Folder) Advisories() (paths []string, _ error) {
	for i := range f.Files {
		if e := &f.Files[i].Entry; strings.HasPrefix(e.Name, advisoryPrefix) {
			if !f.has(e.File) {
				return nil, fleet.Errorf(fleet.Corrupt, "%s (%s) is missing or has changed", f.path(e), e.Name).WithHint("copy the bundle again")
			}
			paths = append(paths, f.path(e))
		}
	}
	return paths, nil
}

// looksLikeBundle reports whether a path is a bundle's folder, even an incomplete one, or its manifest.
func looksLikeBundle(path string) bool {
	if _, err := os.Stat(manifestPath(path, KindBundle)); err == nil {
		return true
	}
	if _, err := os.Stat(filepath.Join(path, filesDir)); err == nil {
		return true
	}
	return filepath.Base(path) == manifestPath("", KindBundle)
}

// AdvisorySources replaces each bundle in a list with its advisory files. The fleet must trust its signer.
func AdvisorySources(ctx context.Context, api *client.Client, sources []string) (all []string, _ error) {
	for _, source := range sources {
		if !looksLikeBundle(source) {
			all = append(all, source)
			continue
		}

		f, err := OpenTrusted(ctx, api, source)
		if err != nil {
			return nil, err
		}
		paths, err := f.Advisories()
		if err != nil {
			return nil, err
		}
		if len(paths) == 0 {
			return nil, fleet.Errorf(fleet.NotFound, "the bundle in %s has no advisories", f.Dir).
				WithHint("add them with: fleet bundle create --advisories FILE")
		}
		all = append(all, paths...)
	}
	return all, nil
}
