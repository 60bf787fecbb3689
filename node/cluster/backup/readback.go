package backup

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"fleet/node/fleet"
)

// ReadBack compares a synced file with the SHA-256 of what was written to it. open is os.Open, or
// that of an os.Root.
func ReadBack(open func(string) (*os.File, error), name string, want fleet.Digest) error {
	f, err := open(name)
	if err != nil {
		return fmt.Errorf("read back the backup: %w", err)
	}

	dropCache(f)
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("read back the backup: %w", err)
	}
	if fleet.Digest(sum.Sum(nil)) != want {
		return fleet.Errorf(fleet.Corrupt, "the backup differs when read back: the disk or file server of %s corrupts data",
			filepath.Dir(f.Name()))
	}
	return nil
}
