//go:build linux || darwin

package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// closedTo is the first directory on the way to dir that somebody may not enter by its
// mode, as a person says it; "" when there is none. It finds words for a refusal of the
// kernel, which knows more: access lists are not read.
func closedTo(c *syscall.Credential, dir string) string {
	if c == nil || c.Uid == 0 {
		return ""
	}
	if dir != rootDir {
		if closed := closedTo(c, filepath.Dir(dir)); closed != "" {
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
