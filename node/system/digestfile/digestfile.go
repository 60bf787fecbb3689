// Package digestfile hashes files, and saves content from an untrusted source only if it has the
// expected digest.
package digestfile

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"fleet/node/spec/fileset"
	"fleet/node/system/disk"
)

// ErrAltered reports content that does not match its File.
var ErrAltered = errors.New("the data was altered: its SHA-256 differs from the index")

func identify(r io.Reader) (fileset.File, error) {
	sum := sha256.New()
	n, err := io.Copy(sum, r)
	return fileset.File{SHA256: hex.EncodeToString(sum.Sum(nil)), Size: n}, err
}

// Identify hashes a file.
func Identify(path string) (fileset.File, error) {
	f, err := os.Open(path)
	if err != nil {
		return fileset.File{}, err
	}
	defer f.Close() //nolint:errcheck // only read
	return identify(f)
}

// Save stores the content of r at path, but only if it matches f.
func Save(f fileset.File, r io.Reader, path string) error {
	space, err := disk.Free(filepath.Dir(path))
	if err != nil {
		return err
	}
	if f.Size > space.Free-disk.Floor {
		return fmt.Errorf("no space for %d bytes in %s", f.Size, filepath.Dir(path))
	}

	partial, err := os.Create(path + ".partial")
	if err != nil {
		return err
	}
	defer os.Remove(partial.Name()) //nolint:errcheck // absent after the rename

	// One extra byte is enough to detect content that is too long.
	content := io.LimitReader(r, f.Size+1)
	got, err := identify(io.TeeReader(content, partial))
	if err := errors.Join(err, partial.Sync(), partial.Close()); err != nil {
		return err
	}
	if got != f {
		return ErrAltered
	}
	return os.Rename(partial.Name(), path)
}
