package distributor

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

var (
	checksum = fleet.Sum(nil).String()
	manifest = `{
"schemaVersion": "2.0", "version": "1.0.1", "publisher": "Example", "description": "an agent",
"packages": {
  "redhat": {"8.1": {"_any": {"file": "a.zip"}}, "8.*": {"x86_64": {"file": "b.zip"}}, "8.4.*": {"_any": {"file": "c.zip"}}},
  "_any": {"_any": {"arm64": {"file": "b.zip"}, "_any": {"file": "c.zip"}}}},
"files": {"a.zip": {"checksums": {"sha256": "` + strings.ToUpper(checksum) + `"}},
  "b.zip": {"checksums": {"sha256": "` + checksum + `"}}, "c.zip": {"checksums": {"sha256": "` + checksum + `"}}}
}`
)

func TestSelect(t *testing.T) {
	m, err := ParseManifest([]byte("\ufeff" + strings.ReplaceAll(manifest, "\n", "\r\n")))
	testcheck.NoError(t, err)
	if got := m.Files["a.zip"].Checksums.SHA256; got != checksum {
		t.Errorf("the checksum is %s", got)
	}
	for host, want := range map[Platform]string{
		{"redhat", "8.1", "arm64"}: "a.zip", {"redhat", "8.10", "x86_64"}: "b.zip", {"redhat", "8", "x86_64"}: "b.zip", {"redhat", "8.4.2", "x86_64"}: "c.zip",
		{"redhat", "8.10", "arm64"}: "", {"redhat", "80", "x86_64"}: "", {"debian", "12", "arm64"}: "b.zip", {"debian", "", "x86_64"}: "c.zip",
	} {
		if got := m.Select(host); got != want {
			t.Errorf("%s: got %q, want %q", host, got, want)
		}
	}
}

func TestManifestMistakes(t *testing.T) {
	for _, c := range [][3]string{
		{`"2.0"`, `"2.2"`, `schemaVersion is "2.2"`},
		{`"1.0.1"`, `1.0`, "version must be a string"},
		{`"1.0.1"`, `"../1"`, `version is "../1"`},
		{`"packages": {`, `"packages": {,`, "not valid JSON: line 3"},
		{`"packages"`, `"package"`, "has no packages"},
		{`"files"`, `"file"`, "has 0 files"},
		{`{"_any": {"file": "a.zip"}}`, `{"file": "a.zip"}`, "line 4 of the manifest has a JSON string where an object is required"},
		{`"file": "a.zip"`, `"file": "d.zip"`, `"d.zip" for "redhat/8.1/_any"`},
		{`"a.zip": {`, `"../a.zip": {`, "without a folder"},
		{`"sha256"`, `"md5"`, `checksums.sha256 of a.zip is ""`},
		{`an agent`, strings.Repeat("x", MaxManifest), "the limit is 40960"},
	} {
		_, err := ParseManifest([]byte(strings.Replace(manifest, c[0], c[1], 1)))
		testcheck.Error(t, err, fleet.Invalid, c[2])
	}
}

func stored() *Package {
	return &Package{FileSet: fleet.FileSet{Manifest: checksum}, Source: []byte(manifest), Sizes: map[string]int64{"a.zip": 1, "b.zip": 2, "c.zip": 3}}
}

func TestStoredForm(t *testing.T) {
	p := stored()
	if got, err := Parse(p.Encode()); err != nil || string(got.Source) != manifest || got.Spec.Version != "1.0.1" {
		t.Errorf("got %v, %v", got, err)
	}
	delete(p.Sizes, "b.zip")
	_, err := Parse(p.Encode())
	testcheck.Error(t, err, fleet.Invalid, "Sizes")

	p.Source, p.Sizes = make([]byte, MaxManifest), map[string]int64{}
	for i := range MaxFiles {
		p.Sizes[fmt.Sprintf("%0128d", i)] = MaxArchive
	}
	if n := len(p.Encode()); n > 64<<10 {
		t.Errorf("the largest definition has %d bytes", n)
	}
}

func FuzzParseManifest(f *testing.F) {
	f.Add([]byte(manifest))
	f.Fuzz(func(t *testing.T, b []byte) {
		p := stored()
		p.Source = b
		p, err := Parse(p.Encode())
		if err != nil {
			return
		}
		if file := p.Spec.Select(Platform{"redhat", "8.1", "arm64"}); file != "" && len(p.Spec.Files[file].Checksums.SHA256) != 64 {
			t.Errorf("%q has no checksum", file)
		}
	})
}

func TestKeptVersions(t *testing.T) {
	d := &fleet.Definition{Labels: []fleet.DefinitionLabel{{Label: fleet.DefaultLabel, Version: 2}, {Label: "prod", Version: 3}}}
	for n := range uint32(30) {
		d.Versions = append(d.Versions, fleet.DefinitionVersion{N: n + 1})
	}
	if kept := KeptVersions(d, nil); len(kept) != MaxVersions+1 || kept[0].N != 2 || kept[1].N != 6 {
		t.Errorf("got %+v", kept)
	}
}
