package safefile

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// applyToLink sets the owner of a symbolic link. It fails if the link was replaced by something else.
func (p Permissions) applyToLink(dir *os.File, name string) error {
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
	if err := unix.Fchown(link, p.UID, p.GID); err != nil {
		return fmt.Errorf("set the owner: %w", err)
	}
	return nil
}
