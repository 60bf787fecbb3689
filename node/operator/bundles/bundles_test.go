package bundles

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/fileset"
)

var (
	testKey  = identity.KeyFromSeed([32]byte{1})
	otherKey = identity.KeyFromSeed([32]byte{2})
)

// itemOf returns a file whose content is its name.
func itemOf(name string) Item {
	return Item{Entry: fileset.Entry{Name: name, File: fileset.File{SHA256: fleet.Sum([]byte(name)).String(), Size: int64(len(name))}}}
}

func writeBundle(t testing.TB, items ...Item) *Folder {
	f := &Folder{Dir: t.TempDir(), Manifest: Manifest{Kind: KindBundle, Created: time.Date(2026, 1, 1, 9, 0, 0, 0, time.UTC), Skip: []string{"epel"}, Files: items}}
	for _, item := range items {
		if item.In == "" {
			testcheck.NoError(t, os.MkdirAll(filepath.Dir(f.path(&item.Entry)), 0o755))
			testcheck.NoError(t, os.WriteFile(f.path(&item.Entry), []byte(item.Name), 0o644))
		}
	}
	testcheck.NoError(t, f.sign(testKey))
	return f
}

func sampleBundle(t testing.TB) (*Folder, []byte) {
	f := writeBundle(t, itemOf("package/a.all 2"), itemOf("definitions/roles/web.yaml"), Item{itemOf("package/b.all 1").Entry, "snapshot nov"})
	b, err := os.ReadFile(manifestPath(f.Dir, KindBundle))
	testcheck.NoError(t, err)
	return f, b
}

// signed returns a manifest with a valid signature, whatever its content.
func signed(t testing.TB, payload []byte) []byte {
	b, err := json.Marshal(signedManifest{testKey.Public().Text(), testKey.Sign(identity.UseBundle, payload), payload})
	if err != nil {
		t.Skip("the payload is not JSON")
	}
	return b
}

func TestManifestIsSigned(t *testing.T) {
	f, b := sampleBundle(t)
	testcheck.Golden(t, "fleet-bundle.json", b)
	if got, err := parse(append([]byte("\ufeff"), bytes.ReplaceAll(b, []byte("\n"), []byte("\r\n"))...)); err != nil || !reflect.DeepEqual(got.Manifest, f.Manifest) {
		t.Errorf("with a byte order mark and CRLF: got %+v, %v", got, err)
	}
	for i := bytes.Index(b, []byte(`"Manifest"`)); i < len(b); i++ {
		changed := bytes.Clone(b)
		changed[i] ^= 1
		if _, err := parse(changed); fleet.KindOf(err) != fleet.Corrupt {
			t.Errorf("byte %d changed: got %v", i, err)
		}
	}
	_, err := parse(bytes.Replace(b, []byte(f.Signer.Text()), []byte(otherKey.Public().Text()), 1))
	testcheck.Error(t, err, fleet.Corrupt, "changed after it was signed")
	testcheck.NoError(t, f.CheckSigner([]string{otherKey.Public().Text(), testKey.Public().Text()}, ""))
	testcheck.Error(t, f.CheckSigner([]string{otherKey.Public().Text()}, ""), fleet.Conflict, "not a trusted key")
	_, err = Open(manifestPath(f.Dir, KindBundle), KindEvidence)
	testcheck.Error(t, err, fleet.Invalid, "not evidence")
	_, err = Open(t.TempDir(), KindBundle)
	testcheck.Error(t, err, fleet.NotFound, "has no fleet-bundle.json")
}

func TestInvalidManifest(t *testing.T) {
	for name, tt := range map[string]struct {
		version int
		kind    string
		item    Item
		want    string
	}{
		"unknown version":    {2, KindBundle, itemOf("package/a"), "unknown version 2"},
		"definition outside": {1, KindBundle, itemOf("definitions/../../a"), "invalid file name"},
		"binary outside":     {1, KindBundle, itemOf("binaries/../a"), "invalid file name"},
		"omitted definition": {1, KindBundle, Item{itemOf("definitions/a").Entry, "snapshot nov"}, "invalid file name"},
		"evidence outside":   {1, KindEvidence, itemOf("../a"), "invalid file name"},
		"absolute path":      {1, KindEvidence, itemOf("/a"), "invalid file name"},
		"omitted evidence":   {1, KindEvidence, Item{itemOf(patchesFile).Entry, "a"}, "invalid file name"},
		"path as digest":     {1, KindBundle, Item{Entry: fileset.Entry{Name: "package/a", File: fileset.File{SHA256: "../a"}}}, "invalid name or digest"},
	} {
		t.Run(name, func(t *testing.T) {
			payload, _ := json.Marshal(Manifest{Version: tt.version, Kind: tt.kind, Files: []Item{tt.item}})
			_, err := parse(signed(t, payload))
			testcheck.Error(t, err, fleet.Invalid, tt.want)
		})
	}
}

func TestVerifyAndExtract(t *testing.T) {
	f, _ := sampleBundle(t)
	testcheck.NoError(t, f.Verify(t.Context(), func(string) {}))
	dir := filepath.Join(t.TempDir(), "new")
	_, err := f.Extract(dir)
	testcheck.NoError(t, err)
	path := filepath.Join(dir, f.Files[1].Name)
	if b, err := os.ReadFile(path); string(b) != f.Files[1].Name {
		t.Errorf("extracted %q, %v", b, err)
	}
	testcheck.NoError(t, os.WriteFile(path, []byte("edited"), 0o644))
	_, err = f.Extract(dir)
	testcheck.Error(t, err, fleet.Conflict, "is not from this bundle")

	testcheck.NoError(t, os.Remove(f.path(&f.Files[0].Entry)))
	testcheck.NoError(t, os.WriteFile(f.path(&f.Files[1].Entry), []byte("definitions/roles/Web.yaml"), 0o644))
	err = f.Verify(t.Context(), func(string) {})
	testcheck.Error(t, err, fleet.Corrupt, "(package/a.all 2) is missing")
	testcheck.Error(t, err, fleet.Corrupt, "web.yaml) has changed")
	_, err = f.Extract(t.TempDir())
	testcheck.Error(t, err, fleet.Corrupt, "is missing or has changed")
}

// The target also signs its input, to reach the checks that follow the signature's.
func FuzzParseManifest(f *testing.F) {
	sample, b := sampleBundle(f)
	payload, _ := json.Marshal(sample.Manifest)
	f.Add(b)
	f.Add(payload)
	f.Add(bytes.Replace(payload, []byte(KindBundle), []byte("other"), 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := parse(b)
		if err != nil {
			if got, err = parse(signed(t, b)); err != nil {
				return
			}
		}
		for _, item := range got.Files {
			if !filepath.IsLocal(got.path(&item.Entry)) || item.isExtra() && strings.Contains(item.Name+"/", "/../") {
				t.Errorf("accepted %+v", item)
			}
		}
	})
}

// A folder is reused for the next bundle. Only the files of the earlier bundle are removed from it.
func TestPruneRemovesOnlyEarlierFiles(t *testing.T) {
	current, earlier := itemOf("package/a.all 2"), itemOf("package/a.all 1")
	f := writeBundle(t, current, earlier)
	f.Files = []Item{current}

	notes := filepath.Join(f.Dir, filesDir, "notes.txt")
	testcheck.NoError(t, os.WriteFile(notes, nil, 0o644))
	folderWithDigestName := filepath.Join(f.Dir, filesDir, itemOf("other").SHA256)
	testcheck.NoError(t, os.Mkdir(folderWithDigestName, 0o755))

	testcheck.NoError(t, f.prune())

	wantKept := map[string]bool{f.path(&current.Entry): true, f.path(&earlier.Entry): false, notes: true, folderWithDigestName: true}
	for path, want := range wantKept {
		if _, err := os.Stat(path); (err == nil) != want {
			t.Errorf("%s: got %v, want kept to be %t", path, err, want)
		}
	}
}
