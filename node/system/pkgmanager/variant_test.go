package pkgmanager

import (
	"path/filepath"
	"testing"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/pkgtool"
)

// A package that is built for amd64v3 still has the architecture amd64, but apt names its file after the variant.
func TestFilesOfArchitectureVariants(t *testing.T) {
	const file = "curl_1%3a8.18-1_amd64v3.deb"
	curl := patchspec.Target{Name: "curl", Arch: "amd64", Version: "1:8.18-1"}
	host := &pkgtool.Tools{Root: t.TempDir()}
	pkgtest.WriteFile(t, host.Path("/var/cache/apt/archives/"+file), "")
	pkgtest.WriteFile(t, host.Path("/view/lists/main_binary-amd64v3_Packages"),
		"Package: curl\nArchitecture: amd64\nArchitecture-Variant: amd64v3\nVersion: 1:8.18-1\nSize: 1\nSHA256: 00\n")

	cached := CachedFile(host, curl)
	locations, err := newAptSharer(&apt{Tools: host}, host.Path("/view")).Locate(t.Context(), map[patchspec.Target]bool{curl: true})

	if filepath.Base(cached) != file {
		t.Errorf("an undo finds %q in the cache, want %s", cached, file)
	}
	if err != nil || len(locations) != 1 || filepath.Base(locations[0].Path) != file {
		t.Errorf("a package from a peer or snapshot goes to %v (error: %v), want %s", locations, err, file)
	}
}
