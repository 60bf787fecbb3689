package session

import "golang.org/x/sys/unix"

// statvfsReply returns the fields of struct statvfs, in the order of statvfs@openssh.com.
func statvfsReply(fs *unix.Statfs_t) sftpReply {
	const noSUID = 2 // SSH_FXE_STATVFS_ST_NOSUID; the read-only flag has the same value as on macOS
	flags := uint64(fs.Flags & unix.MNT_RDONLY)
	if fs.Flags&unix.MNT_NOSUID != 0 {
		flags |= noSUID
	}
	return replyOf(sftpExtendReply,
		uint64(fs.Iosize), uint64(fs.Bsize),
		fs.Blocks, fs.Bfree, fs.Bavail,
		fs.Files, fs.Ffree, fs.Ffree, // all free inodes count as available
		uint64(fs.Fsid.Val[0]), flags, uint64(unix.NAME_MAX))
}

func chmodAt(path string, mode uint32, flags int) error {
	return unix.Fchmodat(unix.AT_FDCWD, path, mode, flags)
}
