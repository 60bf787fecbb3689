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
	if info.Mode()&searchBit(c, info) != 0 {
		return ""
	}
	return fmt.Sprintf("%s (%s)", dir, info.Mode())
}

// searchBit returns the bit of a directory's mode that decides whether c may enter it.
func searchBit(c *syscall.Credential, dir os.FileInfo) os.FileMode {
	s, ok := dir.Sys().(*syscall.Stat_t)
	switch {
	case !ok:
		return syscall.S_IXOTH
	case s.Uid == c.Uid:
		return syscall.S_IXUSR
	case s.Gid == c.Gid || slices.Contains(c.Groups, s.Gid):
		return syscall.S_IXGRP
	}
	return syscall.S_IXOTH
}
