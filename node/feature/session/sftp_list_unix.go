//go:build linux || darwin

package session

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// sftpDir is a directory that an SFTP client is listing.
type sftpDir struct {
	*os.File
	dots []string // "." and "..", which Readdirnames omits, until they are sent
}

func (s *sftpServer) openDir(name string) (sftpReply, error) {
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return sftpReply{}, err
	}
	handle := strconv.Itoa(int(f.Fd()))
	s.dirs[handle] = &sftpDir{f, []string{".", ".."}}
	return replyOf(sftpHandle, handle), nil
}

func (s *sftpServer) readDir(handle string) (sftpReply, error) {
	const batch = 100 // fits in a packet even with the longest names
	d := s.dirs[handle]
	if d == nil {
		return sftpReply{}, errHandle
	}

	var entries []any
	for len(entries) == 0 {
		names, err := d.Readdirnames(batch)
		names = append(d.dots, names...)
		d.dots = nil
		if len(names) == 0 {
			return sftpReply{}, err // io.EOF ends the listing
		}

		for _, name := range names {
			var st unix.Stat_t
			err := error(unix.EINTR)
			for errors.Is(err, unix.EINTR) {
				err = unix.Fstatat(int(d.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW)
			}
			if err == nil { // it may have been removed since
				entries = append(entries, []any{name, s.longName(name, &st), &st})
			}
		}
	}
	return replyOf(sftpName, len(entries), entries), nil
}

// specialModeBits are shown in place of an execute bit, in lowercase if that is set too.
var specialModeBits = []struct {
	bit                   uint32
	column                int
	executable, otherwise byte
}{
	{bit: unix.S_ISUID, column: 3, executable: 's', otherwise: 'S'},
	{bit: unix.S_ISGID, column: 6, executable: 's', otherwise: 'S'},
	{bit: unix.S_ISVTX, column: 9, executable: 't', otherwise: 'T'},
}

// formatMode returns a mode as ls shows it, such as drwxrwxrwt.
func formatMode(mode uint32) []byte {
	const typeLetters = "?pc?d?b?-?l?s???" // indexed by the file type, which is above the 12 permission bits
	text := []byte(os.FileMode(mode).Perm().String())
	text[0] = typeLetters[(mode&unix.S_IFMT)>>12]

	for _, special := range specialModeBits {
		if mode&special.bit == 0 {
			continue
		}
		if text[special.column] == 'x' {
			text[special.column] = special.executable
		} else {
			text[special.column] = special.otherwise
		}
	}
	return text
}

// longName formats a line of "ls -l", which some clients parse.
func (s *sftpServer) longName(name string, st *unix.Stat_t) string {
	mode := formatMode(uint32(st.Mode)) //nolint:unconvert // 16 bits on macOS

	const halfYear = 365 * 24 * time.Hour / 2
	modified := time.Unix(st.Mtim.Unix())
	layout := "Jan _2  2006"
	if age := time.Since(modified); age >= 0 && age < halfYear {
		layout = "Jan _2 15:04"
	}

	owner := cmp.Or(s.names.lookup("passwd", st.Uid), fmt.Sprint(st.Uid))
	group := cmp.Or(s.names.lookup("group", st.Gid), fmt.Sprint(st.Gid))
	return fmt.Sprintf("%s  %3d %-8s %-8s %8d %s %s", mode, st.Nlink, owner, group, st.Size, modified.Format(layout), name)
}

// idNames caches the names of user and group IDs.
type idNames map[[2]string]string

const maxIDNames = 4096

// lookup returns the name of an ID in the "passwd" or "group" database, or "".
func (n idNames) lookup(database string, id uint32) string {
	key := [2]string{database, fmt.Sprint(id)}
	if _, ok := n[key]; !ok {
		if len(n) == maxIDNames {
			clear(n)
		}
		n[key] = localName(database, key[1])
	}
	return n[key]
}

// localName does not ask directory services, which would take a process for each ID.
func localName(database, id string) string {
	if database == "group" {
		if g, err := user.LookupGroupId(id); err == nil {
			return g.Name
		}
	} else if u, err := user.LookupId(id); err == nil {
		return u.Username
	}
	return ""
}

// list translates encoded IDs to encoded names.
func (n idNames) list(database, ids string) (names []byte) {
	p := packet{rest: []byte(ids)}
	for len(p.rest) >= 4 {
		names = appendFields(names, n.lookup(database, p.readUint32()))
	}
	return names
}
