//go:build unix

package safelink

import (
	"io/fs"
	"os"
	"os/user"
	"strconv"
	"syscall"
)

// mayFollow reports whether only root and the owner of a link's target control the link, which is in
// dir. target is nil if it does not exist.
func mayFollow(link, dir, target fs.FileInfo) bool {
	mayControl := func(f fs.FileInfo) bool {
		return isTrusted(f) || (target != nil && ownerOf(f) == ownerOf(target))
	}
	if !mayControl(link) || !mayControl(dir) {
		return false
	}
	if !isShared(dir) {
		return true
	}

	// In a sticky directory such as /tmp, users cannot replace each other's links. But any of them
	// can create one in advance, to receive what is written there.
	sticky := dir.Mode()&fs.ModeSticky != 0
	return sticky && (isTrusted(link) || ownerOf(link) == ownerOf(dir))
}

func ownerOf(f fs.FileInfo) int { return int(f.Sys().(*syscall.Stat_t).Uid) }

// isTrusted reports whether a file belongs to root or to this process's user.
func isTrusted(f fs.FileInfo) bool { return ownerOf(f) == 0 || ownerOf(f) == os.Geteuid() }

// isShared reports whether users other than its owner can write to a directory.
func isShared(dir fs.FileInfo) bool {
	if dir.Mode()&0o002 != 0 {
		return true
	}
	return dir.Mode()&0o020 != 0 && (isTrusted(dir) || !hasPrivateGroup(dir))
}

// hasPrivateGroup reports whether a file's group is its owner's primary group, and has the same name.
// Such users commonly have the umask 002, so all their directories are group-writable.
func hasPrivateGroup(f fs.FileInfo) bool {
	gid := strconv.Itoa(int(f.Sys().(*syscall.Stat_t).Gid))
	owner, err := user.LookupId(strconv.Itoa(ownerOf(f)))
	if err != nil || owner.Gid != gid {
		return false
	}
	group, err := user.LookupGroupId(gid)
	return err == nil && group.Name == owner.Username
}
