package session

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// maxTracked bounds the memory for one channel's pending requests and open files.
// Exceeding it ends the session, so that no operation goes unreported.
const maxTracked = 16 << 20

var errTooManyFiles = errors.New("too many pending SFTP requests and open files")

// trackedSize estimates the memory of an entry that holds these strings.
func trackedSize(texts ...string) int {
	const entryOverhead = 256
	n := entryOverhead
	for _, s := range texts {
		n += len(s)
	}
	return n
}

// files derives audit events from the SFTP packets of one channel. The server does
// not report them itself because it runs as the session's user.
//
// A reply has only the ID of its request, and reads and writes name a handle instead of a path. So
// files remembers each request until its reply, and each handle until it is closed. A transfer
// becomes one event at its close, such as "put /tmp/a (512 bytes)".
type files struct {
	event func(line string) error

	mu      sync.Mutex
	asked   map[uint32]asked // by request ID
	open    map[string]*file // by handle
	tracked int              // bytes in both maps
}

// asked holds the pending requests with one ID, oldest first. Clients may reuse IDs.
type asked []sftpRequest

type file struct {
	name          string
	writes        bool
	failed        bool // a failed read or write has been reported
	read, written int64
}

func (f *file) String() string {
	switch {
	case f.writes && f.read > 0:
		return fmt.Sprintf("put %s (%d bytes, %d bytes read)", f.name, f.written, f.read)
	case f.writes:
		return fmt.Sprintf("put %s (%d bytes)", f.name, f.written)
	}
	return fmt.Sprintf("get %s (%d bytes)", f.name, f.read)
}

// handleClientPacket processes a packet from the client.
func (f *files) handleClientPacket(p packet) error {
	if p.kind == sftpInit {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	r := p.decodeRequest()
	f.asked[r.id] = append(f.asked[r.id], r)
	return f.track(r.extension, r.name, r.to)
}

// track counts a new entry with these strings toward maxTracked.
func (f *files) track(texts ...string) error {
	f.tracked += trackedSize(texts...)
	if f.tracked > maxTracked {
		return errTooManyFiles
	}
	return nil
}

func (f *files) forget(handle string) {
	if o := f.open[handle]; o != nil {
		f.tracked -= trackedSize(handle, o.name)
		delete(f.open, handle)
	}
}

// takeRequest removes and returns the oldest pending request with an ID. The caller holds f.mu.
func (f *files) takeRequest(id uint32) (sftpRequest, bool) {
	queue := f.asked[id]
	if len(queue) == 0 {
		return sftpRequest{}, false
	}

	r := queue[0]
	queue[0] = sftpRequest{} // the array must not keep the strings alive
	f.asked[id] = queue[1:]
	if len(queue) == 1 {
		delete(f.asked, id)
	}
	f.tracked -= trackedSize(r.extension, r.name, r.to)
	return r, true
}

// handleServerPacket processes a packet from the SFTP server.
func (f *files) handleServerPacket(p packet) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if p.kind == sftpVersion { // the reply to sftpInit has no request ID
		return nil
	}
	id := p.readUint32()
	r, ok := f.takeRequest(id)
	if !ok {
		return nil
	}

	// For a request about an open file, such as a read, r.name is the handle instead of a path.
	switch {
	case p.kind == sftpHandle && r.kind == sftpOpen:
		handle := p.readString()
		f.forget(handle)
		f.open[handle] = &file{name: r.name, writes: r.writes()}
		return f.track(handle, r.name)
	case p.kind == sftpData && f.open[r.name] != nil:
		length := p.readUint32()
		f.open[r.name].read += int64(length)
	case p.kind == sftpStatus:
		return f.handleStatus(r, sftpCode(p.readUint32()))
	}
	return nil
}

func (r sftpRequest) writes() bool { return r.flags&(openWrite|openCreate|openTruncate) != 0 }

// quietVerbs name the requests that are reported only when they fail.
var quietVerbs = map[byte]string{
	sftpRead: "read", sftpWrite: "write", sftpOpendir: "ls",
	sftpStat: "stat", sftpLstat: "stat", sftpRealpath: "stat", sftpReadlink: "stat",
}

// onlyConfirmsSize reports whether attrs just set the file's size to the number of bytes written.
func (f *file) onlyConfirmsSize(attrs fileAttrs) bool {
	return f.written > 0 && attrs == fileAttrs{flags: attrSize, size: f.written}
}

// handleStatus updates the open file of a request that was answered with a status, and emits the
// request's event, if it has one.
func (f *files) handleStatus(r sftpRequest, code sftpCode) error {
	line := f.applyStatus(r, code)
	if line == "" {
		return nil
	}
	if code != sftpOK {
		line = fmt.Sprintf("failed: %s (%s)", line, strings.ToLower(code.String()))
	}
	return f.event(line)
}

// applyStatus updates the request's open file, and returns the text of its event, or "" for none.
func (f *files) applyStatus(r sftpRequest, code sftpCode) string {
	opened := f.open[r.name] // nil unless the request names a handle
	setsWrittenSize := opened != nil && opened.onlyConfirmsSize(r.attrs)

	switch {
	case r.kind == sftpClose && opened != nil:
		f.forget(r.name)
		return opened.String()
	case r.kind == sftpWrite && opened != nil && code == sftpOK:
		opened.written += r.length
		return ""
	case r.kind == sftpRead || r.kind == sftpWrite:
		// Report one failure for each file, since clients pipeline many requests.
		failed := code != sftpOK && code != sftpEOF
		if opened == nil || !failed || opened.failed {
			return ""
		}
		opened.failed = true
		return quietVerbs[r.kind] + " " + opened.name
	case r.extension == extFsync && code != sftpOK:
		return "fsync " + f.path(r.name)
	case r.kind == sftpFsetstat && code == sftpOK && setsWrittenSize:
		return "" // scp ends every upload this way, and "put" reports the size
	case quietVerbs[r.kind] != "" && code == sftpDenied: // probing for missing files is routine
		return quietVerbs[r.kind] + " " + r.name
	}
	return f.describe(r)
}

// describe returns the event for a request that opens or changes a file, or "".
func (f *files) describe(r sftpRequest) string {
	switch {
	case r.kind == sftpOpen && r.writes():
		return "put " + r.name
	case r.kind == sftpOpen:
		return "get " + r.name
	case r.kind == sftpRemove:
		return "rm " + r.name
	case r.kind == sftpMkdir:
		return "mkdir " + r.name
	case r.kind == sftpRmdir:
		return "rmdir " + r.name
	case r.kind == sftpRename, r.extension == extRename:
		return "mv " + r.name + " " + r.to
	case r.kind == sftpSymlink:
		return "ln -s " + r.name + " " + r.to
	case r.extension == extHardlink:
		return "ln " + r.name + " " + r.to
	case r.extension == extCopy:
		return "cp " + f.path(r.name) + " " + f.path(r.to)
	case r.kind == sftpSetstat, r.extension == extLsetstat:
		return r.attrs.describe(r.name)
	case r.kind == sftpFsetstat:
		return r.attrs.describe(f.path(r.name))
	}
	return ""
}

func (f *files) path(handle string) string {
	if o := f.open[handle]; o != nil {
		return o.name
	}
	return "(unknown file)"
}

func (a fileAttrs) describe(path string) string {
	var changes []string
	if a.flags&attrSize != 0 {
		changes = append(changes, fmt.Sprintf("truncate %d", a.size))
	}
	if a.flags&attrMode != 0 {
		changes = append(changes, fmt.Sprintf("chmod %04o", a.mode))
	}
	if a.flags&attrTimes != 0 {
		changes = append(changes, "touch "+time.Unix(int64(a.mtime), 0).UTC().Format(time.RFC3339))
	}
	if a.flags&attrOwner != 0 {
		changes = append(changes, fmt.Sprintf("chown %d:%d", a.uid, a.gid))
	}
	if len(changes) == 0 {
		return ""
	}
	return strings.Join(changes, ", ") + " " + path
}

// reportUnfinished reports the files still open and the requests still pending when the server exited.
func (f *files) reportUnfinished() error {
	f.mu.Lock()
	defer f.mu.Unlock()

	var lines []string
	for _, o := range f.open {
		lines = append(lines, o.String()+", not closed")
	}
	for _, queue := range f.asked {
		for _, r := range queue {
			if line := f.describe(r); line != "" {
				lines = append(lines, line+", result unknown")
			}
		}
	}

	slices.Sort(lines)
	for _, line := range lines {
		if err := f.event(line); err != nil {
			return err
		}
	}
	return nil
}
