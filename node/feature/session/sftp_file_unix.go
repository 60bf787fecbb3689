//go:build linux || darwin

package session

import (
	"errors"
	"io"
	"math"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// sftpFile is a file that an SFTP client has open.
type sftpFile struct {
	*os.File
	appends bool
}

// openModifiers maps the flags of sftpOpen, other than the access mode, to those of open(2).
var openModifiers = map[uint32]int{
	openAppend:    unix.O_APPEND,
	openCreate:    unix.O_CREAT,
	openTruncate:  unix.O_TRUNC,
	openExclusive: unix.O_EXCL,
}

func (s *sftpServer) open(r sftpRequest) (sftpReply, error) {
	flags := unix.O_RDONLY
	switch r.flags & (openRead | openWrite) {
	case openWrite:
		flags = unix.O_WRONLY
	case openRead | openWrite:
		flags = unix.O_RDWR
	}
	for bit, flag := range openModifiers {
		if r.flags&bit != 0 {
			flags |= flag
		}
	}

	fd, err := unix.Open(r.name, flags|unix.O_CLOEXEC, r.attrs.modeOr(0o666))
	if err != nil {
		return sftpReply{}, err
	}
	handle := strconv.Itoa(fd)
	s.files[handle] = &sftpFile{os.NewFile(uintptr(fd), r.name), r.flags&openAppend != 0}
	return replyOf(sftpHandle, handle), nil
}

func (s *sftpServer) close(handle string) error {
	if f := s.files[handle]; f != nil {
		delete(s.files, handle)
		return f.Close()
	}
	if d := s.dirs[handle]; d != nil {
		delete(s.dirs, handle)
		return d.Close()
	}
	return unix.EBADF
}

// executeOnFile executes a request that names an open file.
// The result status is never assigned: that zero reply makes the caller send a status packet. So does
// any error, and a reply that comes with one is ignored.
func (s *sftpServer) executeOnFile(r sftpRequest, data []byte) (status sftpReply, err error) {
	f := s.files[r.name]
	if f == nil {
		return status, errHandle
	}
	if r.offset < 0 || r.toOffset < 0 {
		return status, unix.EINVAL
	}

	switch fd := int(f.Fd()); {
	case r.kind == sftpRead:
		n, err := unix.Pread(fd, s.data[:min(r.length, maxSFTPData)], r.offset)
		if err != nil {
			return status, err
		}
		if n == 0 && r.length > 0 {
			return status, io.EOF
		}
		return replyOf(sftpData, s.data[:n]), nil
	case r.kind == sftpWrite:
		_, err := f.writerAt(r.offset).Write(data)
		return status, err
	case r.kind == sftpFstat:
		var st unix.Stat_t
		err := unix.Fstat(fd, &st)
		return replyOf(sftpAttrs, &st), err
	case r.kind == sftpFsetstat:
		return status, r.attrs.setFile(fd)
	case r.extension == extCopy:
		return status, f.copyTo(s.files[r.to], r)
	default: // extFstatvfs
		var fs unix.Statfs_t
		err := unix.Fstatfs(fd, &fs)
		return statvfsReply(&fs), err
	}
}

func (f *sftpFile) writerAt(offset int64) io.Writer {
	if f.appends {
		return f.File
	}
	return io.NewOffsetWriter(f, offset)
}

// copyTo implements copy-data. A length of 0 copies to the end of the file.
func (f *sftpFile) copyTo(to *sftpFile, r sftpRequest) error {
	if to == nil {
		return errHandle
	}

	source, err := f.Stat()
	if err != nil {
		return err
	}
	target, err := to.Stat()
	if err != nil {
		return err
	}
	if os.SameFile(source, target) { // the copy might never end
		return errors.New("source and target are the same file")
	}

	// The protocol's length is unsigned, so a negative r.length stands for a very large one.
	length := r.length
	if length <= 0 {
		length = math.MaxInt64
	}
	n, err := io.Copy(to.writerAt(r.toOffset), io.NewSectionReader(f, r.offset, length))
	if err == nil && uint64(n) < uint64(r.length) {
		return io.EOF // the source ended before the requested length
	}
	return err
}

func (a fileAttrs) modeOr(fallback uint32) uint32 {
	if a.flags&attrMode != 0 {
		return a.mode
	}
	return fallback
}

// set attempts every requested change, in OpenSSH's order, and returns the last error.
func (a fileAttrs) set(size, mode, times, owner func() error) (err error) {
	changes := []func() error{size, mode, times, owner}
	for i, flag := range []uint32{attrSize, attrMode, attrTimes, attrOwner} {
		if a.flags&flag == 0 {
			continue
		}
		if changeErr := changes[i](); changeErr != nil {
			err = changeErr
		}
	}
	return err
}

func (a fileAttrs) setFile(fd int) error {
	times := []unix.Timeval{unix.NsecToTimeval(int64(a.atime) * 1e9), unix.NsecToTimeval(int64(a.mtime) * 1e9)}
	return a.set(
		func() error { return unix.Ftruncate(fd, a.size) },
		func() error { return unix.Fchmod(fd, a.mode) },
		func() error { return unix.Futimes(fd, times) },
		func() error { return unix.Fchown(fd, int(a.uid), int(a.gid)) })
}

// setPath changes attributes by name. flags is 0 or AT_SYMLINK_NOFOLLOW.
func (a fileAttrs) setPath(path string, flags int) error {
	times := []unix.Timespec{unix.NsecToTimespec(int64(a.atime) * 1e9), unix.NsecToTimespec(int64(a.mtime) * 1e9)}
	return a.set(
		func() error { return unix.Truncate(path, a.size) },
		func() error { return chmodAt(path, a.mode, flags) },
		func() error { return unix.UtimesNanoAt(unix.AT_FDCWD, path, times, flags) },
		func() error { return unix.Fchownat(unix.AT_FDCWD, path, int(a.uid), int(a.gid), flags) })
}
