package bundles

// A bundle omits the files that the room had when it wrote the request. If no snapshot lists such a
// file, a disk was usually skipped, and the import stops before it uploads anything.
//
// A restore is the exception. It loses the snapshots that are newer than the backup, but the stores
// keep their files for a while, and a client cannot list those. So in a restored fleet the import
// goes ahead. That is safe, because each store verifies every file before a snapshot is defined.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/fileset"
)

// wasRestored reports whether the fleet is known to have been restored from a backup.
func wasRestored(api *client.Client) bool {
	const firstEpoch = 1 // each restore raises it
	trust := api.Trust()
	return trust != nil && trust.Epoch > firstEpoch
}

// checkUnlisted fails if there are unlisted files. In a restored fleet, it adds a note instead.
func (im *Import) checkUnlisted(restored bool) error {
	if len(im.unlisted) == 0 {
		return nil
	}
	if !restored {
		return im.unlistedError()
	}

	im.Notes = append(im.Notes, "this bundle continues "+im.unlistedSources()+
		", whose files the restored fleet does not list; the import succeeds only if the store hosts still have them")
	return nil
}

func (im *Import) unlistedError() error {
	return fleet.Errorf(fleet.Conflict, "this bundle continues %s, which the fleet does not have (files needed from there: %d)",
		im.unlistedSources(), len(im.unlisted)).
		WithHint("import that first, or create this bundle again with --full")
}

// unlistedSources names the snapshots and bundles that had the unlisted files.
func (im *Import) unlistedSources() string {
	sources := map[string]bool{}
	for _, item := range im.unlisted {
		sources[item.In] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(sources)), " and ")
}

// withoutUnlisted returns the files that may need space. The unlisted ones must be stored already.
func (im *Import) withoutUnlisted() *fileset.Manifest {
	unlisted := map[fileset.File]bool{}
	for _, item := range im.unlisted {
		unlisted[item.File] = true
	}

	var entries []fileset.Entry
	for _, e := range im.manifest.Files {
		if !unlisted[e.File] {
			entries = append(entries, e)
		}
	}
	return fileset.NewManifest(entries)
}
