package filecopy

// The action fleet:storeFiles is a copy that can write only to the host's store.

import (
	"crypto/sha256"
	"errors"
	"io"
	"math"
	"os"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/fileset"
)

func (m *Manifest) isStorable() bool {
	return !slices.ContainsFunc(m.entries, func(e entry) bool { return e.Kind != kindFile || !fileset.IsDigest(e.Path) })
}

// checkName keeps a sender from replacing a stored file with other content.
func checkName(name string, f *os.File) error {
	sum := sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(f, 0, math.MaxInt64)); err != nil {
		return err
	}
	if fleet.Digest(sum.Sum(nil)).String() != name {
		return errors.New("its content does not match its name")
	}
	return nil
}
