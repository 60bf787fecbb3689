package resource

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strconv"

	"golang.org/x/sys/unix"
)

// applyToLink sets the owner of a symbolic link. It fails if the link was replaced by something else.
func (p permissions) applyToLink(dir *os.File, name string) error {
	link, err := unix.Openat(fd(dir), name, unix.O_SYMLINK|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return err
	}
	defer unix.Close(link)

	var stat unix.Stat_t
	if err := unix.Fstat(link, &stat); err != nil {
		return err
	}
	if stat.Mode&unix.S_IFMT != unix.S_IFLNK {
		return errors.New("another process replaced the new symbolic link")
	}
	if err := unix.Fchown(link, p.uid, p.gid); err != nil {
		return fmt.Errorf("set the owner: %w", err)
	}
	return nil
}

// lookUpID returns the ID for a name or number in passwd or group; -1 for "". Accounts are in
// Open Directory, which os/user queries even without cgo.
func (s *step) lookUpID(_ context.Context, database, name string) (int, error) {
	if id, ok := parseID(name); ok {
		return id, nil
	} else if name == "" {
		return -1, nil
	}

	text, err := directoryID(database, name)
	if s.check && (errors.Is(err, user.UnknownUserError(name)) || errors.Is(err, user.UnknownGroupError(name))) {
		return unknownID, nil
	} else if err != nil {
		return 0, err
	}

	id, err := strconv.Atoi(text)
	return int(uint32(id)), err // the account "nobody" has the ID -2
}

func directoryID(database, name string) (string, error) {
	if database == "group" {
		g, err := user.LookupGroup(name)
		if err != nil {
			return "", err
		}
		return g.Gid, nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		return "", err
	}
	return u.Uid, nil
}
