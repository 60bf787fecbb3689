package process

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// WriteScript creates an executable file with mode 0700 for owner. It blocks forks meanwhile,
// because a forked child would hold the file open for writing until its exec, and running the
// file would fail with ETXTBSY.
func WriteScript(dir *os.Root, name string, text []byte, owner Account) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	f, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return fmt.Errorf("write script: %w", err)
	}
	_, err = f.Write(text)
	if err == nil && !owner.Own {
		// Chown by descriptor, because the directory's owner could replace the path.
		err = owner.setOwner(f.Chown)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write script: %w", err)
	}
	return nil
}

// MakeDir creates a directory with mode 0700 for owner.
func MakeDir(parent *os.Root, name string, owner Account) error {
	err := parent.Mkdir(name, 0o700)
	if err == nil && !owner.Own {
		err = owner.setOwner(func(uid, gid int) error { return parent.Lchown(name, uid, gid) })
	}
	if err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	return nil
}

// setOwner calls chown with the account's UID and GID.
func (a Account) setOwner(chown func(uid, gid int) error) error {
	uid, err := strconv.Atoi(a.UID)
	if err != nil {
		return fmt.Errorf("user ID of %.64q: %w", a.Name, err)
	}
	gid, err := strconv.Atoi(a.GID)
	if err != nil {
		return fmt.Errorf("group ID of %.64q: %w", a.Name, err)
	}
	return chown(uid, gid)
}

// CheckOwnDir rejects a directory in which another user could plant scripts: a symlink, or a
// directory owned or writable by others.
func CheckOwnDir(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return fmt.Errorf("command directory: %w", err)
	}
	var wrong string
	switch {
	case !info.IsDir():
		wrong = "is not a directory"
	case !ownedByUs(info):
		wrong = "belongs to another user"
	case runtime.GOOS != "windows" && info.Mode().Perm()&0o022 != 0:
		wrong = fmt.Sprintf("is writable by other users (mode %o)", info.Mode().Perm())
	default:
		if wrong, err = private.InsecureDir(path); err != nil {
			return fmt.Errorf("command directory: %w", err)
		}
	}
	if wrong == "" {
		return nil
	}
	return fleet.Errorf(fleet.Denied, "%s %s: other users could change what commands run", path, wrong).
		WithHint("move it away; it is recreated at the next start")
}
