package snaps

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
)

// install lays out a snap as snapd does. Without metadata, it is disabled.
func install(t testing.TB, root, name, revision, metadata string) {
	testcheck.NoError(t, os.MkdirAll(filepath.Join(root, imageDir, "partial"), 0o755))
	testcheck.NoError(t, os.WriteFile(filepath.Join(root, imageDir, name+"_"+revision+".snap"), nil, 0o600))
	if metadata == "" {
		return
	}
	dir := filepath.Join(root, "snap", name)
	testcheck.NoError(t, os.MkdirAll(filepath.Join(dir, revision, "meta"), 0o755))
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, revision, "meta/snap.yaml"), []byte(metadata), 0o600))
	testcheck.NoError(t, os.Symlink(revision, filepath.Join(dir, "current")))
}

func TestList(t *testing.T) {
	root := t.TempDir()
	install(t, root, "lxd", "24322", "") // the previous revision
	install(t, root, "lxd", "27037", "name: lxd\nversion: 5.0.3-d921d2e\nsummary: LXD - container and VM manager\narchitectures:\n- amd64\n")
	install(t, root, "core22", "x1", "version: '20240111'\ntype: base\n")
	install(t, root, "go_old", "3", "version: 1.10 # not a number\napps:\n  go:\n    command: bin/go\n")
	install(t, root, "off", "7", "")

	want := []Snap{
		{Name: "core22", Revision: "x1", Version: "20240111", Type: "base"},
		{Name: "go_old", Revision: "3", Version: "1.10"},
		{Name: "lxd", Revision: "27037", Version: "5.0.3-d921d2e", Summary: "LXD - container and VM manager", Architecture: "amd64"},
		{Name: "off"},
	}
	if got := List(root); !slices.Equal(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestExtendPath(t *testing.T) {
	for dir, want := range map[string]string{"usr": "/bin", "snap": "/bin:/snap/bin", "var/lib/snapd/snap": "/bin:/var/lib/snapd/snap/bin"} {
		root := t.TempDir()
		testcheck.NoError(t, os.MkdirAll(filepath.Join(root, dir), 0o755))
		if got := ExtendPath(root, "/bin"); got != want {
			t.Errorf("with /%s: got %s, want %s", dir, got, want)
		}
	}
}

func FuzzMetadata(f *testing.F) {
	f.Add([]byte("version: 1.10\narchitectures: [all]\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		s := Snap{Name: "a", Revision: "1"}
		if s.readMetadata(text); s.Name != "a" || s.Revision != "1" {
			t.Errorf("the snap has renamed itself: %+v", s)
		}
	})
}
