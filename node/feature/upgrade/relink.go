package upgrade

// An upgrade replaces only the binary that the service runs. A copy that comes earlier in PATH would
// leave the fleet command on the old version, so this file replaces such copies with links.

import (
	"errors"
	"fmt"
	"os"
	"runtime"
)

// shadowPaths come before the service's binary in a shell's PATH.
var shadowPaths = []string{"/usr/local/sbin/fleet", "/usr/local/bin/fleet"}

// RelinkCopies puts the confirmed binary on PATH. It replaces copies of the previous
// binary in shadowPaths with symlinks to it, and leaves other files alone.
func RelinkCopies(dir string) error {
	if runtime.GOOS != "linux" {
		return nil // on other systems, ordinary users may control those directories
	}

	r, err := Load(dir)
	if err != nil {
		return err
	}
	if r == nil || r.Stage != Done {
		return nil
	}

	for _, path := range shadowPaths {
		if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
			continue
		}
		d, err := DigestOf(path)
		if err != nil || d.String() != r.From.Digest || path == r.Program {
			continue
		}

		tmp := path + newSuffix
		if err := os.Symlink(r.Program, tmp); err != nil {
			return fmt.Errorf("create a symlink to the new binary: %w", err)
		}
		if err := os.Rename(tmp, path); err != nil {
			return errors.Join(fmt.Errorf("create a symlink to the new binary: %w", err), os.Remove(tmp))
		}
	}
	return nil
}
