package pkgmanager

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

func TestLocalSources(t *testing.T) {
	for text, want := range map[string]string{
		"deb [trusted=yes signed-by=/etc/apt/trusted.gpg] https://u:p@a:8/b c d": "deb [ignored-trusted=yes signed-by=/etc/apt/trusted.gpg] copy:/m/a:8/b c d",
		"URIs:http://a mirror+file:///etc/b file:/c\nSigned-By:/k":               "URIs:copy:/m/a copy:/m/etc/b copy:/m/c\nSigned-By:/k",
		"Allow-Insecure: yes": "ignored-Allow-Insecure: yes",
	} {
		same(t, text, localSources(text, "/m"), want)
	}
}

func FuzzParsePackages(f *testing.F) {
	f.Add("Package: a\nArchitecture: all\nVersion: 1:2\nSize: 3\n", "1:2")
	f.Add("Package: a\nArchitecture: all\nVersion: 1/../..\nSize: 3\n", "1/../..")
	f.Fuzz(func(t *testing.T, text, version string) {
		releaseDate(text)
		parsePackages(strings.NewReader(text), map[patchspec.Target]bool{{Name: "a", Arch: "all", Version: version}: true}, func(l Location, _ string) {
			same(t, "path", l.Path, filepath.Base(l.Path))
		})
	})
}

func FuzzPeerRepo(f *testing.F) {
	const repomd = `<repomd><data type="primary"><location href="%s"/></data></repomd>`
	const primary = `<metadata><package><name>a</name><arch>noarch</arch><version ver="1"/><location href="%s"/></package></metadata>`
	for _, hrefs := range [][2]string{{"repodata/p", "a.rpm"}, {"../p", "a.rpm"}, {"repodata/p", "../a.rpm"}} {
		f.Add(fmt.Sprintf(repomd, hrefs[0]), fmt.Sprintf(primary, hrefs[1]))
	}
	f.Fuzz(func(t *testing.T, repomd, primary string) {
		root := t.TempDir()
		testcheck.NoError(t, os.Mkdir(root+"/repodata", 0o755))
		testcheck.NoError(t, os.WriteFile(root+repomdPath, []byte(repomd), 0o600))
		testcheck.NoError(t, os.WriteFile(root+"/repodata/p", []byte(primary), 0o600))
		placeRepo(t.Context(), func(_, path string) (bool, error) {
			contains(t, path, root)
			return true, nil
		}, "", root)
		found, _ := locateRPMs(t.Context(), root, filepath.Join(root, repomdPath), map[patchspec.Target]bool{{Name: "a", Arch: patchspec.NoArch, Version: "1"}: true})
		for _, l := range found {
			contains(t, l.Path, root)
		}
	})
}

func same[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\ngot  %+v\nwant %+v", what, got, want)
	}
}

func contains(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("%q does not contain %q", got, text)
		}
	}
}
