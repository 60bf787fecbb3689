package distributor

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/storedtext"
)

// ManifestName is the file that describes a package in a folder.
const ManifestName = "manifest.json"

// Any matches every platform, release or architecture.
const Any = "_any"

// Latest is not a version, but a way to omit one. SSM's earlier documents have it as their default.
const Latest = "latest"

// Manifest is SSM's manifest.json. As in SSM, it can have other fields, such as a description.
type Manifest struct {
	SchemaVersion string `json:"schemaVersion"`
	Version       string `json:"version"`
	Publisher     string `json:"publisher,omitempty"`

	Packages map[string]map[string]map[string]Choice `json:"packages"` // by platform, release and architecture
	Files    map[string]File                         `json:"files"`
}

// Choice names the archive for one kind of host.
type Choice struct {
	File string `json:"file"`
}

// File describes an archive.
type File struct {
	Checksums struct {
		SHA256 string `json:"sha256"` // in lower case after parsing
	} `json:"checksums"`
}

// Platform is a kind of host, with the names that manifests use.
type Platform struct{ Name, Release, Architecture string }

// String returns NAME/RELEASE/ARCHITECTURE.
func (p Platform) String() string { return p.Name + "/" + p.Release + "/" + p.Architecture }

var (
	versionPattern = lazyregexp.New(`^[\w.+~-]{1,128}$`)
	filePattern    = lazyregexp.New(`^\w[\w .+~()@-]{0,127}$`)
)

// decodeManifest decodes a manifest.json without validating its values.
func decodeManifest(b []byte) (*Manifest, error) {
	if len(b) > MaxManifest {
		return nil, invalid("the manifest has %d bytes; the limit is %d", len(b), MaxManifest)
	}

	b, err := storedtext.Decode(b)
	if err != nil {
		return nil, invalid("cannot read the manifest: %v", err)
	}

	m := new(Manifest)
	err = json.Unmarshal(b, m)

	lineAt := func(offset int64) int { return 1 + bytes.Count(b[:offset], []byte("\n")) }
	var syntax *json.SyntaxError
	var mistyped *json.UnmarshalTypeError
	switch {
	case errors.As(err, &syntax):
		return nil, invalid("the manifest is not valid JSON: line %d: %v", lineAt(syntax.Offset), err)
	case errors.As(err, &mistyped):
		if mistyped.Type.String() == "string" {
			return nil, invalid("the manifest's %s must be a string, in quotes", mistyped.Field)
		}
		return nil, invalid("line %d of the manifest has a JSON %s where an object is required", lineAt(mistyped.Offset), mistyped.Value)
	case err != nil:
		return nil, invalid("cannot read the manifest: %v", err)
	}
	return m, nil
}

// ParseManifest reads a manifest.json.
func ParseManifest(b []byte) (*Manifest, error) {
	m, err := decodeManifest(b)
	if err != nil {
		return nil, err
	}

	switch {
	case m.SchemaVersion != "2.0":
		return nil, invalid(`the manifest's schemaVersion is %.40q: expected "2.0"`, m.SchemaVersion)
	case !versionPattern.MatchString(m.Version) || m.Version == Latest:
		return nil, invalid("the manifest's version is %.140q: expected 1 to 128 letters, digits and _.+~-, other than %q", m.Version, Latest)
	case len(m.Files) == 0 || len(m.Files) > MaxFiles:
		return nil, invalid("the manifest has %d files: expected 1 to %d", len(m.Files), MaxFiles)
	case len(m.Platforms()) == 0:
		return nil, invalid(`the manifest has no packages: expected "packages": {PLATFORM: {RELEASE: {ARCHITECTURE: {"file": NAME}}}}`)
	}

	for _, name := range m.FileNames() {
		f := m.Files[name]
		f.Checksums.SHA256 = strings.ToLower(f.Checksums.SHA256) // PowerShell prints upper case
		if !filePattern.MatchString(name) {
			return nil, invalid("the manifest has the file %.140q: expected the name of a zip archive, without a folder", name)
		}
		if _, err := fleet.ParseDigest(f.Checksums.SHA256); err != nil {
			return nil, invalid("the manifest's checksums.sha256 of %s is %.80q: expected 64 hexadecimal digits", name, f.Checksums.SHA256)
		}
		m.Files[name] = f
	}

	for _, p := range m.Platforms() {
		if _, ok := m.Files[m.File(p)]; !ok {
			return nil, invalid(`the manifest selects the file %.140q for %.200q, but "files" does not list it`, m.File(p), p)
		}
	}
	return m, nil
}

// FileNames returns the sorted names of the archives.
func (m *Manifest) FileNames() []string { return slices.Sorted(maps.Keys(m.Files)) }

// Platforms returns the sorted entries of Packages.
func (m *Manifest) Platforms() (all []Platform) {
	for name, releases := range m.Packages {
		for release, architectures := range releases {
			for architecture := range architectures {
				all = append(all, Platform{name, release, architecture})
			}
		}
	}
	slices.SortFunc(all, func(a, b Platform) int { return strings.Compare(a.String(), b.String()) })
	return all
}

// File returns the archive of an entry of Platforms.
func (m *Manifest) File(p Platform) string { return m.Packages[p.Name][p.Release][p.Architecture].File }

// Select returns the archive for a host, or "". As in SSM, each level takes its most specific key, and
// a level without a match does not go back to the previous one. The release 8.* matches 8 and 8.10.
func (m *Manifest) Select(host Platform) string {
	releases := []string{host.Release}
	for parts := strings.Split(host.Release, "."); len(parts) > 0; parts = parts[:len(parts)-1] {
		releases = append(releases, strings.Join(parts, ".")+".*")
	}
	releases = append(releases, Any, "*")

	byRelease := first(m.Packages, host.Name, Any)
	byArchitecture := first(byRelease, releases...)
	return first(byArchitecture, host.Architecture, Any).File
}

func first[V any](m map[string]V, keys ...string) (none V) {
	for _, key := range keys {
		if v, ok := m[key]; ok {
			return v
		}
	}
	return none
}
