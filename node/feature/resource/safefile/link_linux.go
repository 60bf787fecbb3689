package safefile

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// applyToLink sets the owner of a symbolic link. It fails if the link was replaced by something else.
func (p Permissions) applyToLink(dir *os.File, name string) error {
	link, err := openAt(fd(dir), name, unix.O_PATH)
	if err != nil {
		return err
	}
	defer link.Close()
	if _, err := unix.Readlinkat(fd(link), "", make([]byte, 1)); err != nil {
		return fmt.Errorf("another process replaced the new symbolic link: %w", err)
	}
	if err := unix.Fchownat(fd(link), "", p.UID, p.GID, unix.AT_EMPTY_PATH); err != nil {
		return fmt.Errorf("set the owner: %w", err)
	}
	return nil
}
