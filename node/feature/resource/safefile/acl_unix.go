//go:build unix

package safefile

// A POSIX ACL can give users and groups access that a file's mode does not show. The mode's group bits
// are then only the upper limit for those entries.

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"
)

// An aclEntry gives permissions to a user or group that it names by ID.
type aclEntry struct {
	kind        string // "user" or "group"
	id          uint32
	permissions int // as in the last digit of a mode
}

// HiddenAccess names the users and groups to whom the entry's ACL gives more than its mode shows, such
// as "user 1001". inherited has those that its directory's default ACL gives to every new file.
func (e *Entry) HiddenAccess() (own, inherited []string, _ error) {
	mode := e.Permissions().Mode
	beyondOthers := (mode >> 3) &^ mode & 0o7
	if beyondOthers == 0 || e.File == nil || runtime.GOOS != "linux" {
		return nil, nil, nil
	}

	entries, err := readACL(e.File, "system.posix_acl_access")
	if err != nil || len(entries) == 0 {
		return nil, nil, err
	}
	defaults, err := readACL(e.dir, "system.posix_acl_default")
	if err != nil {
		return nil, nil, err
	}

	for _, entry := range entries {
		shownByMode := (entry.kind == "user" && entry.id == e.Stat.Uid) || (entry.kind == "group" && entry.id == e.Stat.Gid)
		if shownByMode || entry.permissions&beyondOthers == 0 {
			continue
		}

		who := fmt.Sprintf("%s %d", entry.kind, entry.id)
		if slices.Contains(defaults, entry) {
			inherited = append(inherited, who)
		} else {
			own = append(own, who)
		}
	}
	return own, inherited, nil
}

func readACL(f *os.File, attribute string) ([]aclEntry, error) {
	size, err := unix.Fgetxattr(fd(f), attribute, nil)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}

	value := make([]byte, max(size, 0))
	if err == nil {
		size, err = unix.Fgetxattr(fd(f), attribute, value)
	}
	if err != nil {
		return nil, fmt.Errorf("read the ACL: %w", err)
	}
	return parseACL(value[:size]), nil
}

// parseACL returns the named entries in the kernel's form of an ACL. After a version, each entry has a
// 16-bit tag, 16-bit permissions and a 32-bit ID, in little-endian order.
func parseACL(value []byte) (entries []aclEntry) {
	const versionSize, entrySize = 4, 8
	kinds := map[uint16]string{0x02: "user", 0x08: "group"}

	for at := versionSize; at+entrySize <= len(value); at += entrySize {
		if kind, named := kinds[binary.LittleEndian.Uint16(value[at:])]; named {
			permissions := binary.LittleEndian.Uint16(value[at+2:])
			entries = append(entries, aclEntry{kind, binary.LittleEndian.Uint32(value[at+4:]), int(permissions)})
		}
	}
	return entries
}
