package bundles

// This file summarizes a bundle, which is a folder of files for an air-gapped fleet, called the room.
// A bundle lists a snapshot of packages, but carries only those that the room lacks.

import (
	"slices"
	"strings"
	"time"

	"fleet/node/spec/advisory"
	"fleet/node/spec/exportspec"
)

// Summary is the content of a bundle.
type Summary struct {
	Created  time.Time `json:"Created"`
	Signer   string    `json:"Signer"`
	Packages int       `json:"Packages"` // in the snapshot
	Carried  int       `json:"Carried"`  // the packages that are in the folder
	Size     int64     `json:"Size"`     // bytes in the folder
	Needs    []string  `json:"Needs"`    // where the room has the other files
	Extras   []string  `json:"Extras"`   // definitions and binaries

	Advisories []string `json:"Advisories"` // releases
}

// isCarried reports whether the file is in the bundle's folder, rather than already in the room.
func (i *Item) isCarried() bool { return i.In == "" }

// HasSnapshot reports whether a bundle has package indexes.
func (f *Folder) HasSnapshot() bool {
	return slices.ContainsFunc(f.Files, func(i Item) bool { return !i.isExtra() })
}

// Summary describes a bundle.
func (f *Folder) Summary() Summary {
	s := Summary{Created: f.Created, Signer: f.Signer.Text(), Needs: []string{}, Extras: []string{}, Advisories: []string{}}
	_, s.Size = f.includedFiles()
	for _, item := range f.Files {
		if strings.HasPrefix(item.Name, exportspec.PackagePrefix) {
			s.Packages++
			if item.isCarried() {
				s.Carried++
			}
		}
		if !item.isCarried() && !slices.Contains(s.Needs, item.In) {
			s.Needs = append(s.Needs, item.In)
		}
		if name, ok := strings.CutPrefix(item.Name, advisoryPrefix); ok {
			s.Advisories = append(s.Advisories, strings.TrimSuffix(name, advisory.FileSuffix))
		} else if item.isExtra() {
			s.Extras = append(s.Extras, item.Name)
		}
	}
	return s
}
