// Package distributortest builds software packages for tests.
package distributortest

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/distributor"
)

// Archive is the name of the only archive.
const Archive = "all.zip"

// Build returns a package for all platforms. Equal files give equal archives.
func Build(version string, files map[string]string) (manifest, archive []byte) {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		w, _ := z.CreateHeader(&zip.FileHeader{Name: name}) //nolint:errcheck // a buffer does not fail
		_, _ = io.WriteString(w, files[name])               //nolint:errcheck // likewise
	}
	_ = z.Close() //nolint:errcheck // likewise

	return fmt.Appendf(nil, `{"schemaVersion": "2.0", "version": %q, "publisher": "Example", "packages": {"_any": {"_any": {"_any": {"file": %q}}}},
"files": {%[2]q: {"checksums": {"sha256": %[3]q}}}}`, version, Archive, fleet.Sum(b.Bytes()).String()), b.Bytes()
}

// Write builds a package in a folder.
func Write(dir, version string, files map[string]string) error {
	manifest, archive := Build(version, files)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, distributor.ManifestName), manifest, 0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, Archive), archive, 0o600)
}
