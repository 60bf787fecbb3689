package fileset

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func fileOf(content string) File {
	return File{SHA256: fleet.Sum([]byte(content)).String(), Size: int64(len(content))}
}

func sampleEntries() []Entry {
	return []Entry{{Name: "package/b", File: fileOf("deb")}, {Name: "package/a", File: fileOf("deb")}, {Name: "index/x", File: fileOf("zstd"), Plain: new(fileOf("index"))}}
}

// Definitions name a manifest by its digest, so its encoding must not change.
func TestManifestRoundTrip(t *testing.T) {
	m := NewManifest(sampleEntries())
	testcheck.Golden(t, "manifest.json", m.Encode())
	if got, err := ParseManifest(m.Encode()); err != nil || !reflect.DeepEqual(got, m) || got.Size() != 7 {
		t.Errorf("got %+v, %v; want %+v, of 7 bytes", got, err, m)
	}
}

func TestInvalidManifest(t *testing.T) {
	good, digest := string(NewManifest(sampleEntries()).Encode()), fileOf("deb").SHA256
	with := func(old, text string) string { return strings.Replace(good, old, text, 1) }
	for name, tt := range map[string]struct {
		text string
		kind fleet.Kind
		want string
	}{
		"truncated":          {good[:len(good)-1], fleet.Invalid, "invalid list"},
		"trailing data":      {good + "{}", fleet.Invalid, "invalid list"},
		"unknown version":    {with(`"Version":1`, `"Version":2`), fleet.Invalid, "unknown version 2"},
		"empty name":         {with("package/a", ""), fleet.Invalid, "invalid name"},
		"long name":          {with("package/a", strings.Repeat("a", maxName+1)), fleet.Invalid, "invalid name"},
		"path as digest":     {with(digest, digest[:30]+"/../"+digest[34:]), fleet.Invalid, "package/a"},
		"uppercase digest":   {with(digest, strings.ToUpper(digest)), fleet.Invalid, "package/a"},
		"negative size":      {with(`"Size":3`, `"Size":-3`), fleet.Invalid, "package/a"},
		"large when decoded": {with(`"Size":5`, `"Size":4294967296`), fleet.Invalid, "index/x"},
		"too many files":     {string(NewManifest(slices.Repeat(sampleEntries()[:1], MaxFiles+1)).Encode()), fleet.TooLarge, "files exceed"},
		"too many bytes":     {good + strings.Repeat(" ", MaxManifest), fleet.TooLarge, "32 MiB"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := ParseManifest([]byte(tt.text))
			testcheck.Error(t, err, tt.kind, tt.want)
		})
	}
}

func TestUnpackStopsAfterTheDeclaredSize(t *testing.T) {
	path, content := filepath.Join(t.TempDir(), "index"), strings.Repeat("Package: a\n", 1000)
	testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	testcheck.NoError(t, Compress(path, path+".zst"))
	stored, err := os.ReadFile(path + ".zst")
	testcheck.NoError(t, err)
	for size, fits := range map[int64]bool{int64(len(content)): true, 10: false} {
		var got strings.Builder
		if err := (&Entry{Plain: &File{Size: size}}).Unpack(&got, bytes.NewReader(stored)); (err == nil) != fits || got.String() != content[:size] {
			t.Errorf("size %d: got %d bytes, %v", size, got.Len(), err)
		}
	}
}

func FuzzParseManifest(f *testing.F) {
	f.Add(NewManifest(sampleEntries()).Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := ParseManifest(b)
		if err != nil {
			return
		}
		if again, err := ParseManifest(m.Encode()); err != nil || !reflect.DeepEqual(again, m) {
			t.Errorf("%+v became %+v, %v", m, again, err)
		}
		for _, file := range m.Distinct() {
			if d, err := fleet.ParseDigest(file.SHA256); err != nil || d.String() != file.SHA256 {
				t.Errorf("accepted the file name %q", file.SHA256)
			}
		}
	})
}
