package pkgexport

// This file finds the SHA-256 of packages that an index lists only by another pkgmanager.Checksum.

import (
	"fleet/node/fleet"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/system/pkgmanager"
)

// maxChecksums keeps a snapshot's list of index files below the 1 MiB that hosts read.
const maxChecksums = 5000

// checksumEntry returns the name in a snapshot's manifest by which hosts find a checksum's file.
func checksumEntry(c pkgmanager.Checksum) string {
	return exportspec.IndexPrefix + fileset.IndexKey(c.IndexName())
}

// fillKnownDigests sets the SHA-256 of the locations whose files this export or the receiving fleet has.
func (x *Export) fillKnownDigests(locations []pkgmanager.Location) {
	held := map[string]fileset.File{}
	for _, h := range x.Request.Have {
		for _, e := range h.Files {
			held[e.Name] = e.File
		}
	}

	for i, l := range locations {
		if l.Checksum == "" {
			continue
		}
		if file, ok := x.byChecksum[l.Checksum]; ok {
			locations[i].File = file
		} else if file, ok := held[checksumEntry(l.Checksum)]; ok {
			locations[i].File = file
		}
	}
}

// identify returns the location that lists a downloaded file, with its SHA-256, or nil.
func (d *downloads) identify(file fileset.File, path string) (*pkgmanager.Location, error) {
	for _, l := range d.listed[file.Size] {
		if l.File == file {
			return &l, nil
		}
		if l.Checksum == "" {
			continue
		}

		matches, err := l.Checksum.Matches(path)
		if err != nil {
			return nil, err
		}
		if matches {
			l.File = file
			return &l, nil
		}
	}
	return nil, nil
}

// recordPackage lists a package in the snapshot, by its version and by any checksum.
func (x *Export) recordPackage(l pkgmanager.Location) error {
	x.record(fileset.Entry{Name: exportspec.PackagePrefix + l.Line(), File: l.File})
	if l.Checksum == "" {
		return nil
	}

	x.byChecksum[l.Checksum] = l.File
	if len(x.byChecksum) > maxChecksums {
		return fleet.Errorf(fleet.TooLarge, "more than %d packages have no SHA-256 in their index", maxChecksums).
			WithHint("select fewer hosts, or remove old snapshots, and try again")
	}
	x.record(fileset.Entry{Name: checksumEntry(l.Checksum), File: l.File})
	return nil
}
