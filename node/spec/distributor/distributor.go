// Package distributor reads the software packages of SSM Distributor: a manifest.json that names
// a zip archive for each platform, and the definition that stores them.
package distributor

import (
	"encoding/json"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// Limits.
const (
	MaxPackages = 50       // in a fleet
	MaxVersions = 25       // whose archives the fleet keeps, besides the default version and those in use
	MaxFiles    = 20       // archives in one version
	MaxManifest = 40 << 10 // bytes; with the archives' sizes, it fits a definition
	MaxArchive  = 4<<30 - 1
)

// Package is the definition of one version of a package.
type Package struct {
	fleet.FileSet `json:",inline"`

	Source []byte           `json:"Source"` // manifest.json, exactly as it was given
	Sizes  map[string]int64 `json:"Sizes"`  // of each archive

	Spec *Manifest `json:"-"` // Source, parsed
}

// Encode returns the stored form.
func (p *Package) Encode() []byte {
	b, _ := json.Marshal(p) //nolint:errcheck // it has only strings and numbers
	return b
}

// Parse reads the stored form.
func Parse(content []byte) (_ *Package, err error) {
	p := new(Package)
	if err := wire.StrictJSON(content, p); err != nil {
		return nil, invalid("%v", err)
	}
	p.Spec, err = ParseManifest(p.Source)
	if err != nil {
		return nil, err
	}

	for _, name := range p.Spec.FileNames() {
		size, ok := p.Sizes[name]
		validSize := ok && size >= 0 && size <= MaxArchive
		if !validSize || len(p.Sizes) != len(p.Spec.Files) {
			return nil, invalid("Sizes must have the size of each file, such as %s, and nothing else", name)
		}
	}
	return p, p.CheckOnVoters()
}

// Kept reports whether the fleet keeps the archives of a version even if no association uses it. The
// log cannot remove a single version, so the oldest expire instead.
func Kept(version, newest uint32, isDefault bool) bool {
	return isDefault || newest-version < MaxVersions
}

// KeptVersions returns the versions that hosts can install, oldest first. inUse has the numbers of
// those that associations install.
func KeptVersions(d *fleet.Definition, inUse []uint32) (kept []fleet.DefinitionVersion) {
	for _, v := range d.Versions {
		isDefault := v.N == d.Labelled(fleet.DefaultLabel)
		needed := Kept(v.N, d.Newest().N, isDefault) || slices.Contains(inUse, v.N)
		if needed && !v.Removed {
			kept = append(kept, v)
		}
	}
	return kept
}

// Find returns one of KeptVersions, or the default one if version is empty. d is nil if the package
// was never stored. Hosts compare the errors of different voters.
func Find(d *fleet.Definition, inUse []uint32, contentOf func(fleet.Digest) []byte, name, version string) (*fleet.DefinitionVersion, error) {
	if d == nil || d.Newest().Removed {
		return nil, fmt.Errorf("there is no package %.128q, and fleet does not include AWS's packages: store it with fleet package put", name)
	}
	if version == "" {
		return d.Select(""), nil
	}

	for _, v := range slices.Backward(KeptVersions(d, inUse)) {
		if p, err := Parse(contentOf(v.Content)); err == nil && p.Spec.Version == version {
			return &v, nil
		}
	}
	return nil, fmt.Errorf("%s has no version %.128q: list its versions with fleet package show %[1]s", name, version)
}

func invalid(format string, args ...any) *fleet.Error {
	return fleet.CodeErrorf(fleet.Invalid, "InvalidDocumentContent", format, args...)
}
