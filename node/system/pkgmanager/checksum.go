package pkgmanager

// fleet stores and requests files by SHA-256, but some vendors' indexes list packages only by
// another checksum. A snapshot then also lists each such package among its index files, under the
// checksum's IndexName. A host looks up the SHA-256 there. That list is not signed by the vendor,
// so the host still compares the file with the vendor's checksum.

import (
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"os"
	"strings"

	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
)

// Checksum is a digest in lower-case hex. Its length identifies the algorithm.
type Checksum string

// hashes is indexed by the size of a digest in bytes. SHA-1 is weak, but is read only for rpm files,
// whose own signatures are always checked.
var hashes = map[int]func() hash.Hash{
	sha1.Size:      sha1.New,
	sha256.Size224: sha256.New224,
	sha256.Size:    sha256.New,
	sha512.Size384: sha512.New384,
	sha512.Size:    sha512.New,
}

// newLocation returns the Location of a package that an index lists with a digest of any algorithm.
func newLocation(t patchspec.Target, digest string, size int64, path string) Location {
	l := Location{Target: t, File: fileset.File{Size: size}, Path: path}
	digest = strings.ToLower(digest)
	if fileset.IsDigest(digest) {
		l.File.SHA256 = digest
	} else {
		l.Checksum = Checksum(digest)
	}
	return l
}

// IndexName returns the name under which a snapshot lists the package with this checksum.
func (c Checksum) IndexName() string { return "checksum " + string(c) }

// Matches reports whether a file has this checksum.
func (c Checksum) Matches(path string) (bool, error) {
	newHash := hashes[hex.DecodedLen(len(c))]
	if newHash == nil {
		return false, fmt.Errorf("the index has the checksum %.130q, which is neither SHA-1 nor SHA-2", c)
	}

	file, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer file.Close() //nolint:errcheck // only read

	sum := newHash()
	if _, err := io.Copy(sum, file); err != nil {
		return false, err
	}
	return hex.EncodeToString(sum.Sum(nil)) == string(c), nil
}
