package filecopy

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"

	"fleet/node/document"
	"fleet/node/system/process"
)

// PreserveMode gives existing files the mode of their source too.
const PreserveMode = "preserve"

// Special values in the permissions that a copy asks for.
const (
	unset      = -1 // the owner, group or mode was not specified
	sourceMode = -2 // the mode is PreserveMode
)

// permissions are those of a file, or those that a copy asks for. mode has the bits of chmod.
type permissions struct{ uid, gid, mode int }

// The special bits of a mode, as chmod numbers them.
const (
	setuidBit = 0o4000
	setgidBit = 0o2000
	stickyBit = 0o1000
)

// specialBits translates those bits to fs.FileMode, which has them in other positions.
var specialBits = map[int]fs.FileMode{setuidBit: fs.ModeSetuid, setgidBit: fs.ModeSetgid, stickyBit: fs.ModeSticky}

// CheckPermissions checks the form of an owner and a mode, which may be empty.
func CheckPermissions(owner, mode string) error {
	// Both names have up to 128 characters, without colons or control characters.
	if !regexp.MustCompile(`^[^:\pC]{0,128}(:[^:\pC]{1,128})?$`).MatchString(owner) {
		return fmt.Errorf("invalid owner %.80q: expected USER, USER:GROUP or :GROUP", owner)
	}
	_, err := parseMode(mode)
	return err
}

// parseMode returns the bits of an octal mode, unset for "", or sourceMode for PreserveMode.
func parseMode(text string) (int, error) {
	if text == PreserveMode {
		return sourceMode, nil
	}
	mode, err := document.ParseMode(text)
	if err != nil {
		return 0, fmt.Errorf("invalid mode %.40q: expected octal digits, such as 0644, or %s", text, PreserveMode)
	}
	if mode > 0o777 { // setuid would let a role that is limited to one folder install a root shell
		return 0, fmt.Errorf("invalid mode %s: a copy cannot set the setuid, setgid or sticky bit; run chmod afterwards", text)
	}
	return mode, nil
}

// lookUpPermissions resolves names on this host.
func lookUpPermissions(owner, mode string) (p permissions, err error) {
	specified := owner != "" || mode != ""
	if specified && !hasPermissions {
		return p, errors.New("an owner or mode cannot be set on Windows")
	}
	p.mode, err = parseMode(mode)
	if err != nil {
		return p, err
	}

	user, group, _ := strings.Cut(owner, ":")
	p.uid, p.gid, err = process.LookupOwner(user, group)
	return p, err
}

func permissionsOf(info fs.FileInfo) permissions {
	p := permissions{idOf(info).uid, idOf(info).gid, int(info.Mode().Perm())}
	for bit, flag := range specialBits {
		if info.Mode()&flag != 0 {
			p.mode |= bit
		}
	}
	return p
}

// withDefaultsFrom returns p with its unspecified fields filled in from the existing file, or from the
// source entry if old is nil.
func (p permissions) withDefaultsFrom(e *entry, old fs.FileInfo) permissions {
	defaults := permissions{uid: unset, gid: unset, mode: int(e.Mode)}
	if old != nil {
		defaults = permissionsOf(old)
	}
	if p.uid == unset {
		p.uid = defaults.uid
	}
	if p.gid == unset {
		p.gid = defaults.gid
	}

	sameOwner := p.uid == defaults.uid && p.gid == defaults.gid
	switch {
	case e.Kind == kindFolder:
		p.mode = defaults.mode // a requested mode applies only to files
	case p.mode == unset && sameOwner:
		p.mode = defaults.mode
	case p.mode == unset:
		p.mode = defaults.mode &^ (setuidBit | setgidBit) // a new owner clears these, as in chown
	case p.mode == sourceMode:
		p.mode = int(e.Mode)
	}
	return p
}

// hasOwnerOf reports whether p has the owner and group of an existing file.
func (p permissions) hasOwnerOf(info fs.FileInfo) bool {
	return p.uid == idOf(info).uid && p.gid == idOf(info).gid
}

func (p permissions) apply(f *os.File) error {
	if !hasPermissions {
		return nil
	}
	if p.uid != unset || p.gid != unset {
		if err := f.Chown(p.uid, p.gid); err != nil {
			return fmt.Errorf("set the owner: %w", errors.Unwrap(err))
		}
	}

	// The mode comes second, because chown clears the setuid and setgid bits.
	mode := fs.FileMode(p.mode).Perm()
	for bit, flag := range specialBits {
		if p.mode&bit != 0 {
			mode |= flag
		}
	}
	return f.Chmod(mode)
}

// mkdir creates a folder with the owner of p. It ignores the mode of p: the folder gets the given
// mode, plus full access for its owner, so that the copy can fill it.
func (p permissions) mkdir(dir *os.Root, name string, mode uint32) error {
	const ownerAccess = 0o700
	if err := dir.Mkdir(name, ownerAccess); errors.Is(err, fs.ErrExist) { // a concurrent copy created it
		return nil
	} else if err != nil {
		return err
	}

	f, info, err := openExisting(dir, name, kindFolder)
	if err != nil {
		return err
	}
	defer f.Close()

	// A new folder can inherit the setgid bit from its parent. Setting the mode must not clear it.
	inheritedSetgid := permissionsOf(info).mode & setgidBit
	p.mode = int(mode) | ownerAccess | inheritedSetgid
	return p.apply(f)
}
