package session

import (
	"strconv"

	"golang.org/x/sys/unix"
)

// statvfsReply returns the fields of struct statvfs, in the order of statvfs@openssh.com.
func statvfsReply(fs *unix.Statfs_t) sftpReply {
	flags := uint64(fs.Flags & (unix.ST_RDONLY | unix.ST_NOSUID))
	return replyOf(sftpExtendReply,
		uint64(fs.Bsize), uint64(fs.Frsize),
		fs.Blocks, fs.Bfree, fs.Bavail,
		fs.Files, fs.Ffree, fs.Ffree, // all free inodes count as available
		uint32(fs.Fsid.Val[1]), uint32(fs.Fsid.Val[0]), // one 64-bit ID, high half first
		flags, uint64(fs.Namelen))
}

// chmodAt is fchmodat, whose AT_SYMLINK_NOFOLLOW needs emulation before Linux 6.6.
func chmodAt(path string, mode uint32, flags int) error {
	if flags == 0 {
		return unix.Chmod(path, mode)
	}

	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd) //nolint:errcheck // nothing was written

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT == unix.S_IFLNK {
		return unix.EOPNOTSUPP
	}

	// fchmod does not accept an O_PATH descriptor.
	return unix.Chmod("/proc/self/fd/"+strconv.Itoa(fd), mode)
}
