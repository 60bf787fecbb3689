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
	if err != nil {
		return err
	}
	const rootUID = 0
	if os.Geteuid() != rootUID || owner(dir).Uid == rootUID {
		return nil
	}
	return os.Lchown(path, int(owner(dir).Uid), int(owner(dir).Gid))
}

// keepOwner prevents a command under sudo from taking over a file in a user's own directory.
// replacement is about to be renamed to path. If another user owns both the file at path and its
// directory, they get the replacement too. This is best effort.
func keepOwner(path, replacement string) {
	old, err := os.Lstat(path)
	if err != nil || !old.Mode().IsRegular() {
		return
	}
	if int(owner(old).Uid) == os.Geteuid() {
		return // the replacement already has that owner
	}

	if dir, err := os.Stat(filepath.Dir(path)); err == nil && owner(dir).Uid == owner(old).Uid {
		_ = GiveToDirOwner(replacement) // FAT and squashed NFS mounts set the owner themselves
	}
}

func owner(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }
