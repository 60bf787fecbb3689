package session

import "golang.org/x/sys/unix"

func statvfsReply(fs *unix.Statfs_t) sftpReply {
	flags := uint64(fs.Flags & unix.MNT_RDONLY)
	if fs.Flags&unix.MNT_NOSUID != 0 {
		flags |= 2
	}
	return replyOf(sftpExtendReply, uint64(fs.Iosize), uint64(fs.Bsize), fs.Blocks, fs.Bfree, fs.Bavail, fs.Files, fs.Ffree, fs.Ffree,
		uint64(fs.Fsid.Val[0]), flags, uint64(unix.NAME_MAX))
}

func chmodAt(path string, mode uint32, flags int) error {
	return unix.Fchmodat(unix.AT_FDCWD, path, mode, flags)
}
