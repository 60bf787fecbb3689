package session

import "encoding/binary"

// Packet types of SFTP version 3 (draft-ietf-secsh-filexfer-02).
const (
	sftpInit     = 1
	sftpVersion  = 2
	sftpOpen     = 3
	sftpClose    = 4
	sftpRead     = 5
	sftpWrite    = 6
	sftpLstat    = 7
	sftpFstat    = 8
	sftpSetstat  = 9
	sftpFsetstat = 10
	sftpOpendir  = 11
	sftpReaddir  = 12
	sftpRemove   = 13
	sftpMkdir    = 14
	sftpRmdir    = 15
	sftpRealpath = 16
	sftpStat     = 17
	sftpRename   = 18
	sftpReadlink = 19
	sftpSymlink  = 20

	sftpStatus = 101
	sftpHandle = 102
	sftpData   = 103
	sftpName   = 104
	sftpAttrs  = 105

	sftpExtend      = 200
	sftpExtendReply = 201
)

// Flags of sftpOpen.
const (
	openRead = 1 << iota
	openWrite
	openAppend
	openCreate
	openTruncate
	openExclusive
)

// Extensions that OpenSSH defines.
const (
	extRename   = "posix-rename@openssh.com"
	extHardlink = "hardlink@openssh.com"
	extLsetstat = "lsetstat@openssh.com"
	extFsync    = "fsync@openssh.com"
	extCopy     = "copy-data"
	extStatvfs  = "statvfs@openssh.com"
	extFstatvfs = "fstatvfs@openssh.com"
	extLimits   = "limits@openssh.com"
	extExpand   = "expand-path@openssh.com"
	extHome     = "home-directory"
	extNames    = "users-groups-by-id@openssh.com"
)

// sftpCode is the code in a status packet.
type sftpCode uint32

const (
	sftpOK          sftpCode = 0
	sftpEOF         sftpCode = 1
	sftpNoFile      sftpCode = 2
	sftpDenied      sftpCode = 3
	sftpFailure     sftpCode = 4
	sftpBadMessage  sftpCode = 5
	sftpUnsupported sftpCode = 8
)

var sftpMessages = map[sftpCode]string{
	sftpOK: "Success", sftpEOF: "End of file", sftpNoFile: "No such file", sftpDenied: "Permission denied",
	sftpBadMessage: "Bad message", sftpUnsupported: "Operation unsupported",
}

func (c sftpCode) String() string {
	if message, ok := sftpMessages[c]; ok {
		return message
	}
	return "Failure"
}

// packet is an SFTP packet, or the start of one. Missing fields read as zero.
type packet struct {
	kind  byte
	rest  []byte
	short bool // a field was missing or incomplete
}

func (p *packet) take(n uint32) []byte {
	if uint64(n) > uint64(len(p.rest)) {
		n = uint32(len(p.rest))
		p.short = true
	}
	b := p.rest[:n]
	p.rest = p.rest[n:]
	return b
}

func (p *packet) readUint32() uint32 {
	if b := p.take(4); len(b) == 4 {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (p *packet) readInt64() int64 { return int64(p.readUint32())<<32 | int64(p.readUint32()) }

func (p *packet) readString() string { return string(p.take(p.readUint32())) }

// Flags that say which fields of fileAttrs are present.
const (
	attrSize = 1 << iota
	attrOwner
	attrMode
	attrTimes
)

type fileAttrs struct {
	flags                        uint32
	size                         int64
	uid, gid, mode, atime, mtime uint32
}

func (p *packet) readAttrs() fileAttrs {
	a := fileAttrs{flags: p.readUint32()}
	if a.flags&attrSize != 0 {
		a.size = p.readInt64()
	}
	if a.flags&attrOwner != 0 {
		a.uid = p.readUint32()
		a.gid = p.readUint32()
	}
	if a.flags&attrMode != 0 {
		a.mode = p.readUint32() & 0o7777
	}
	if a.flags&attrTimes != 0 {
		a.atime = p.readUint32()
		a.mtime = p.readUint32()
	}
	return a
}

// sftpRequest is a decoded request. The server and the audit events share the
// decoder, so they cannot disagree about what a request means.
type sftpRequest struct {
	kind      byte
	id        uint32
	extension string
	name, to  string // paths or handles
	flags     uint32
	attrs     fileAttrs

	offset, length, toOffset int64
}

// decodeRequest decodes a request. The data of a write remains in p.
func (p *packet) decodeRequest() sftpRequest {
	r := sftpRequest{kind: p.kind, id: p.readUint32()}
	switch r.kind {
	case sftpOpen:
		r.name = p.readString()
		r.flags = p.readUint32()
		r.attrs = p.readAttrs()
	case sftpRead, sftpWrite:
		r.name = p.readString()
		r.offset = p.readInt64()
		r.length = int64(p.readUint32())
	case sftpSetstat, sftpFsetstat, sftpMkdir:
		r.name = p.readString()
		r.attrs = p.readAttrs()
	case sftpRename, sftpSymlink:
		r.name = p.readString()
		r.to = p.readString()
	case sftpClose, sftpLstat, sftpFstat, sftpOpendir, sftpReaddir, sftpRemove, sftpRmdir, sftpRealpath, sftpStat, sftpReadlink:
		r.name = p.readString()
	case sftpExtend:
		r.extension = p.readString()
		switch r.extension {
		case extRename, extHardlink, extNames:
			r.name = p.readString()
			r.to = p.readString()
		case extLsetstat:
			r.name = p.readString()
			r.attrs = p.readAttrs()
		case extCopy:
			r.name = p.readString()
			r.offset = p.readInt64()
			r.length = p.readInt64()
			r.to = p.readString()
			r.toOffset = p.readInt64()
		case extFsync, extStatvfs, extFstatvfs, extExpand, extHome:
			r.name = p.readString()
		}
	}
	return r
}

// maxSeen is how much of a packet is inspected. It fits two paths of maximum length.
const maxSeen = 10 << 10

// packets splits a stream into SFTP packets, each with a length, a type and a body.
type packets struct {
	see func(packet) error

	head []byte // buffered start of the current packet
	left int64  // bytes of the current packet to skip, after its start was inspected
}

// A packet starts with its length, which does not count itself, and one byte for its kind.
const (
	lengthBytes = 4
	packetHead  = lengthBytes + 1
)

// size and kind describe the current packet, once packetHead bytes of it have arrived.
func (p *packets) size() int64 { return lengthBytes + int64(binary.BigEndian.Uint32(p.head)) }
func (p *packets) kind() byte  { return p.head[lengthBytes] }

func (p *packets) write(b []byte) error {
	for len(b) > 0 {
		if p.left > 0 {
			n := min(p.left, int64(len(b)))
			b = b[n:]
			p.left -= n
			continue
		}

		// The length and kind come first, because they determine how much more is needed.
		want := packetHead
		if len(p.head) >= packetHead {
			want = p.bytesToInspect()
		}
		n := min(want-len(p.head), len(b))
		p.head = append(p.head, b[:n]...)
		b = b[n:]
		if len(p.head) < packetHead || len(p.head) < p.bytesToInspect() {
			continue
		}

		p.left = max(0, p.size()-int64(len(p.head)))
		err := p.see(packet{kind: p.kind(), rest: p.head[packetHead:]})
		p.head = p.head[:0]
		if err != nil {
			return err
		}
	}
	return nil
}

// bytesToInspect returns how many bytes of the current packet to inspect, including its length and type.
func (p *packets) bytesToInspect() int {
	limit := int64(maxSeen)
	switch p.kind() {
	case sftpData:
		limit = packetHead + 4 + 4 // request ID and data length
	case sftpWrite:
		const maxHandle = 4 + 256                  // with its length
		limit = packetHead + 4 + maxHandle + 8 + 4 // request ID, handle, offset and data length
	}
	return int(max(packetHead, min(limit, p.size())))
}
