//go:build linux || darwin

package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// blockingDir describes the first directory in dir's path whose mode denies c access, or
// returns "". It only explains a permission error, and ignores ACLs.
func blockingDir(c *syscall.Credential, dir string) string {
	if c == nil || c.Uid == 0 {
		return ""
	}
	if dir != rootDir {
		if closed := blockingDir(c, filepath.Dir(dir)); closed != "" {
			return closed
		}
	}
	info, err := os.Stat(dir)
	if err != nil {
		return ""
	}
	bit := os.FileMode(0o001)
	if s, ok := info.Sys().(*syscall.Stat_t); ok && s.Uid == c.Uid {
		bit = 0o100
	} else if ok && (s.Gid == c.Gid || slices.Contains(c.Groups, s.Gid)) {
		bit = 0o010
	}
	if info.Mode()&bit != 0 {
		return ""
	}
	return fmt.Sprintf("%s (%s)", dir, info.Mode())
}
