package pkgmanager

// dnf reads a repository's local copy with the vendor's metadata unchanged, so each package must be
// where that metadata says. Amazon Linux's is outside the repository, at ../../../../blobstore. The
// base URL of a copy is therefore nested deep enough that such a path stays within the copy.

import (
	"bytes"
	"os"
	"path/filepath"

	"fleet/node/system/pkgtool"
)

const (
	copyRoot    = "files"       // below the directory of a copy; all of its files are in here
	copyNesting = "1/2/3/4/5/6" // leads from copyRoot to the base URL
)

// isFlatCopy reports whether release 0.4.0 made the copy in dir, without nesting. It remains in use
// after an upgrade, until the next refresh.
func isFlatCopy(dir string) bool {
	_, err := os.Stat(dir + repomdPath)
	return err == nil
}

// copyBase returns the directory that is the base URL of the copy in dir.
func copyBase(dir string) string {
	if isFlatCopy(dir) {
		return dir
	}
	return filepath.Join(dir, copyRoot, copyNesting)
}

// pathInCopy returns the path of a package in the copy in dir, and rejects one that leads out of it.
func (l rpmLocation) pathInCopy(dir string) (string, error) {
	if isFlatCopy(dir) {
		return l.pathUnderRoot(dir, ".")
	}
	return l.pathUnderRoot(filepath.Join(dir, copyRoot), copyNesting)
}

// lacksProductID reports whether the copy in dir lists a Red Hat product certificate, but does not
// have it. Only a machine with the plugin product-id downloads that file.
func lacksProductID(dir string) bool {
	base := copyBase(dir)
	listed := bytes.Contains(pkgtool.ReadSmall(base+repomdPath), []byte(`type="productid"`))
	return listed && len(pkgtool.MatchingFiles(base+"/repodata/*productid*")) == 0
}
