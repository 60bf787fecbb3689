package snapshots

// Snapshots share files, so a new one needs disk space only for the files that earlier ones lack.
// This file indexes the stored files, and checks that each host that stores the snapshot has room for
// the rest.

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
)

// Held returns the files of the earlier snapshots. It keeps their manifests for CheckSpace, and
// adds a note for each one that it cannot read.
func (s *Storing) Held(ctx context.Context) []exportspec.Held {
	index := indexStoredFiles(ctx, s.api, s.Earlier)
	s.manifests = index.manifests
	s.Notes = append(s.Notes, index.warnings...)
	return index.held
}

// A fileIndex describes the files of some stored snapshots.
type fileIndex struct {
	held      []exportspec.Held // each file, under the first snapshot that has it
	manifests map[*View]*fileset.Manifest
	warnings  []string // one for each manifest that cannot be read
}

func indexStoredFiles(ctx context.Context, api *client.Client, all []*View) fileIndex {
	// A file can have several names, and an export looks for each of them.
	type namedFile struct {
		name string
		file fileset.File
	}
	seen := map[namedFile]bool{}

	index := fileIndex{manifests: map[*View]*fileset.Manifest{}}
	for _, v := range all {
		m, err := v.ReadManifest(ctx, api)
		if err != nil {
			index.warnings = append(index.warnings, err.Error())
			continue
		}
		index.manifests[v] = m

		h := exportspec.Held{In: "snapshot " + v.Name}
		for _, e := range m.Files {
			if key := (namedFile{e.Name, e.File}); !seen[key] {
				seen[key] = true
				h.Files = append(h.Files, e)
			}
		}
		if h.Files != nil {
			index.held = append(index.held, h)
		}
	}
	return index
}

// CheckSpace fails if a store cannot take the files that it lacks. Call Held first.
func (s *Storing) CheckSpace(m *fileset.Manifest) error {
	for _, store := range s.available {
		has := s.filesOn(store)
		var needed int64
		for _, f := range m.Distinct() {
			if !has[f] {
				needed += f.Size
			}
		}
		if needed > store.Spare {
			return fleet.Errorf(fleet.TooLarge, "not enough disk space on %s: the snapshot needs %s, and it can spare %s",
				store.Name, operator.Size(uint64(needed)), operator.Size(uint64(store.Spare))).
				WithHint("remove old snapshots (fleet snapshot rm), free some space, or name other hosts with --store")
		}
	}
	return nil
}

// filesOn returns the files of the earlier snapshots that a host stores.
func (s *Storing) filesOn(store fleet.StoreView) map[fileset.File]bool {
	files := map[fileset.File]bool{}
	for earlier, manifest := range s.manifests {
		// Missing has an entry, possibly zero, for each snapshot that the host stores.
		if _, isStore := store.Missing[earlier.Name]; !isStore {
			continue
		}
		for _, entry := range manifest.Files {
			files[entry.File] = true
		}
	}
	return files
}
