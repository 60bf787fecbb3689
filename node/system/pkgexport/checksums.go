package pkgexport

// fleet stores and requests files by SHA-256, but some repositories list their packages only by
// another checksum, such as SHA-512. The pkgmanager.Location of such a package has a Checksum, and
// its File has no SHA-256 until the export learns it, from a download or an earlier snapshot.
//
// Hosts need the same translation. The snapshot's manifest therefore lists the package a second
// time, among the repositories' index files, under a name that is derived from the checksum.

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

// fillKnownDigests sets the SHA-256 of each location that lacks one, if the package is already in
// this export, or in a snapshot of the fleet that requested it.
func (x *Export) fillKnownDigests(locations []pkgmanager.Location) {
	inFleet := map[string]fileset.File{} // by name in the manifest
	for _, existing := range x.Request.Have {
		for _, e := range existing.Files {
			inFleet[e.Name] = e.File
		}
	}

	for i, l := range locations {
		if l.Checksum == "" {
			continue
		}
		if file, ok := x.byChecksum[l.Checksum]; ok {
			locations[i].File = file
		} else if file, ok := inFleet[checksumEntry(l.Checksum)]; ok {
			locations[i].File = file
		}
	}
}

// identify finds out which package the download at path is. file has the download's size and SHA-256.
// It returns a copy of the package's location with that SHA-256, or nil if no index lists the file.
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
