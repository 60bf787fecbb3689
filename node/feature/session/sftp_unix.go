//go:build linux || darwin

package session

// This file is the SFTP server, which runs as the session's user and talks over stdin and stdout. It
// implements version 3 (draft-ietf-secsh-filexfer-02) with OpenSSH's extensions. A packet has this layout:
//
//	length (4 bytes) | kind (1 byte) | request ID (4 bytes) | fields
//
// Each request gets one reply. If the request fails or has no data to return, that is a status packet.

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"fleet/node/system/process"
)

const sftpProtocolVersion = 3

// Sizes that limits@openssh.com announces.
const (
	maxSFTPPacket = 256 << 10
	maxSFTPData   = maxSFTPPacket - 1024
)

// sftpServer serves SFTP one request at a time, with the semantics of OpenSSH's
// sftp-server; TestSFTPMatchesOpenSSH compares the two. pkg/sftp's servers clean paths
// before the kernel sees them, and cannot be given further extensions.
type sftpServer struct {
	files map[string]*sftpFile // by handle; bounded by RLIMIT_NOFILE
	dirs  map[string]*sftpDir
	names idNames
	data  []byte // buffer for reads
	out   []byte // the reply to the current request
}

func serveFiles() error {
	s := &sftpServer{
		files: map[string]*sftpFile{},
		dirs:  map[string]*sftpDir{},
		names: idNames{},
		data:  make([]byte, maxSFTPData),
	}
	in := bufio.NewReader(os.Stdin)
	buffer := make([]byte, maxSFTPPacket)

	for {
		r, data, err := readSFTPRequest(in, buffer)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("sftp: %w", err)
		}
		if _, err := os.Stdout.Write(s.respond(r, data)); err != nil {
			return fmt.Errorf("sftp: %w", err)
		}
	}
}

// readSFTPRequest returns the next request and, for a write, its data within buffer.
func readSFTPRequest(in io.Reader, buffer []byte) (r sftpRequest, data []byte, err error) {
	var size uint32
	if err := binary.Read(in, binary.BigEndian, &size); err != nil {
		return r, nil, err
	}
	if size == 0 || size > uint32(len(buffer)) {
		return r, nil, fmt.Errorf("invalid packet length %d", size)
	}
	if _, err := io.ReadFull(in, buffer[:size]); err != nil {
		return r, nil, err
	}

	p := packet{kind: buffer[0], rest: buffer[1:size]}
	r = p.decodeRequest()
	if r.kind == sftpWrite {
		data = p.take(uint32(r.length))
	}
	if p.short {
		return r, nil, fmt.Errorf("incomplete request of type %d", r.kind)
	}
	return r, data, nil
}

// sftpReply is a reply without its request ID. The zero value means that a status packet is sent.
type sftpReply struct {
	kind   byte
	fields []any
}

func replyOf(kind byte, fields ...any) sftpReply { return sftpReply{kind, fields} }

// statusOnly is the result of a request that returns no data. err is nil if it succeeded.
func statusOnly(err error) (sftpReply, error) { return sftpReply{}, err }

func (r sftpReply) isStatusOnly() bool { return r.kind == 0 }

// statusReply reports an error, or success if err is nil.
func statusReply(err error) sftpReply {
	code := sftpCodeOf(err)
	message := code.String()
	if errors.Is(err, errNoUser) { // scp prints this message
		message = err.Error()
	}
	const languageTag = ""
	return replyOf(sftpStatus, uint32(code), message, languageTag)
}

// versionReply lists each supported extension and its version.
func versionReply() sftpReply {
	return replyOf(sftpVersion,
		extRename, "1",
		extStatvfs, "2",
		extFstatvfs, "2",
		extHardlink, "1",
		extFsync, "1",
		extLsetstat, "1",
		extLimits, "1",
		extExpand, "1",
		extCopy, "1",
		extHome, "1",
		extNames, "1",
	)
}

// limitsReply announces the largest packet, read and write, and how many handles can be open.
func limitsReply() (sftpReply, error) {
	var openFiles unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &openFiles); err != nil {
		return statusOnly(err)
	}

	const reserved = 16                                     // for the standard streams, the runtime and user lookups
	maxHandles := max(openFiles.Cur, reserved+1) - reserved // at least 1
	return replyOf(sftpExtendReply, int64(maxSFTPPacket), int64(maxSFTPData), int64(maxSFTPData), maxHandles), nil
}

// nameReply lists one name, which is also its own long name.
func nameReply(name string, err error) (sftpReply, error) {
	const count, noAttributes = 1, 0
	return replyOf(sftpName, count, name, name, noAttributes), err
}

// respond executes a request and returns the encoded reply.
func (s *sftpServer) respond(r sftpRequest, data []byte) []byte {
	reply, err := s.execute(r, data)
	for errors.Is(err, unix.EINTR) { // the Go runtime's signals can interrupt network file systems
		reply, err = s.execute(r, data)
	}

	if err != nil || reply.isStatusOnly() {
		reply = statusReply(err)
	}

	if r.kind == sftpInit {
		r.id = sftpProtocolVersion // in the first reply, the version takes the place of the ID
	}
	s.out = append(s.out[:0], 0, 0, 0, 0, reply.kind) // the length is filled in below
	s.out = appendFields(s.out, r.id, reply.fields)
	binary.BigEndian.PutUint32(s.out, uint32(len(s.out)-lengthBytes))
	return s.out
}

// appendFields encodes fields. An int takes 32 bits.
func appendFields(b []byte, fields ...any) []byte {
	for _, field := range fields {
		switch v := field.(type) {
		case int:
			b = binary.BigEndian.AppendUint32(b, uint32(v))
		case uint32:
			b = binary.BigEndian.AppendUint32(b, v)
		case int64:
			b = binary.BigEndian.AppendUint64(b, uint64(v))
		case uint64:
			b = binary.BigEndian.AppendUint64(b, v)
		case string:
			b = append(appendFields(b, len(v)), v...)
		case []byte:
			b = append(appendFields(b, len(v)), v...)
		case *unix.Stat_t:
			const present = attrSize | attrOwner | attrMode | attrTimes
			b = appendFields(b, present, v.Size, v.Uid, v.Gid, int(v.Mode), uint32(v.Atim.Sec), uint32(v.Mtim.Sec))
		case []any:
			b = appendFields(b, v...)
		default:
			panic(fmt.Sprintf("sftp: cannot encode %T", v))
		}
	}
	return b
}

var errnoCodes = map[unix.Errno]sftpCode{
	unix.ENOENT: sftpNoFile, unix.ENOTDIR: sftpNoFile, unix.EBADF: sftpNoFile, unix.ELOOP: sftpNoFile,
	unix.EPERM: sftpDenied, unix.EACCES: sftpDenied, unix.EFAULT: sftpDenied,
	unix.EINVAL: sftpBadMessage, unix.ENAMETOOLONG: sftpBadMessage, unix.ENOSYS: sftpUnsupported,
}

var errHandle = errors.New("invalid handle")

func sftpCodeOf(err error) sftpCode {
	switch {
	case err == nil:
		return sftpOK
	case errors.Is(err, io.EOF):
		return sftpEOF
	case errors.Is(err, errNoUser):
		return sftpNoFile
	}
	errno, _ := errors.AsType[unix.Errno](err)
	return cmp.Or(errnoCodes[errno], sftpFailure)
}

// execute performs a request. If it returns an error, respond ignores the reply and sends a status packet.
func (s *sftpServer) execute(r sftpRequest, data []byte) (sftpReply, error) {
	var st unix.Stat_t
	switch r.kind {
	case sftpInit:
		return versionReply(), nil

	// Requests that work with handles.
	case sftpOpen:
		return s.open(r)
	case sftpOpendir:
		return s.openDir(r.name)
	case sftpClose:
		return statusOnly(s.close(r.name))
	case sftpRead, sftpWrite, sftpFstat, sftpFsetstat:
		return s.executeOnFile(r, data)
	case sftpReaddir:
		return s.readDir(r.name)

	// Requests that work with paths.
	case sftpStat:
		err := unix.Stat(r.name, &st)
		return replyOf(sftpAttrs, &st), err
	case sftpLstat:
		err := unix.Lstat(r.name, &st)
		return replyOf(sftpAttrs, &st), err
	case sftpSetstat:
		const followLinks = 0
		return statusOnly(r.attrs.setPath(r.name, followLinks))
	case sftpRemove:
		return statusOnly(unix.Unlink(r.name))
	case sftpMkdir:
		return statusOnly(unix.Mkdir(r.name, r.attrs.modeOr(0o777)))
	case sftpRmdir:
		return statusOnly(unix.Rmdir(r.name))
	case sftpRealpath:
		return nameReply(realPath(r.name))
	case sftpRename:
		return statusOnly(renameNoReplace(r.name, r.to))
	case sftpReadlink:
		return nameReply(os.Readlink(r.name))
	case sftpSymlink:
		return statusOnly(unix.Symlink(r.name, r.to))
	}
	return s.executeExtension(r)
}

func (s *sftpServer) executeExtension(r sftpRequest) (sftpReply, error) {
	switch r.extension {
	case extRename:
		return statusOnly(unix.Rename(r.name, r.to))
	case extHardlink:
		return statusOnly(unix.Link(r.name, r.to))
	case extLsetstat:
		if r.attrs.flags&attrSize != 0 {
			return statusOnly(unix.EINVAL)
		}
		return statusOnly(r.attrs.setPath(r.name, unix.AT_SYMLINK_NOFOLLOW))
	case extFsync:
		if f := s.files[r.name]; f != nil {
			return statusOnly(f.Sync())
		}
		return statusOnly(unix.EBADF)
	case extFstatvfs, extCopy:
		return s.executeOnFile(r, nil)
	case extStatvfs:
		var fs unix.Statfs_t
		err := unix.Statfs(r.name, &fs)
		return statvfsReply(&fs), err
	case extLimits:
		return limitsReply()
	case extExpand:
		return nameReply(expandPath(r.name))
	case extHome:
		return nameReply(process.HomeOf(r.name))
	case extNames:
		userIDs, groupIDs := r.name, r.to // this request has two encoded lists instead of paths
		return replyOf(sftpExtendReply, s.names.list("passwd", userIDs), s.names.list("group", groupIDs)), nil
	}
	return statusOnly(unix.ENOSYS)
}
