//go:build linux || darwin

package private

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// GiveToDirOwner makes a file that root wrote belong to the owner of its directory, who could
// not read it otherwise. For other users it does nothing.
func GiveToDirOwner(path string) error {
	dir, err := os.Stat(filepath.Dir(path))
	if err != nil || os.Geteuid() != 0 || owner(dir).Uid == 0 {
		return err
	}
	return os.Lchown(path, int(owner(dir).Uid), int(owner(dir).Gid))
}

// keepOwner prevents a command under sudo from taking over a file in a user's own directory.
func keepOwner(path, replacement string) {
	old, err := os.Lstat(path)
	if err != nil || int(owner(old).Uid) == os.Geteuid() || !old.Mode().IsRegular() {
		return
	}
	if dir, err := os.Stat(filepath.Dir(path)); err == nil && owner(dir).Uid == owner(old).Uid {
		_ = GiveToDirOwner(replacement) // FAT and squashed NFS mounts set the owner themselves
	}
}

func owner(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }
