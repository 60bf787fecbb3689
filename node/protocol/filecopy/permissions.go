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

var specialBits = map[int]fs.FileMode{0o4000: fs.ModeSetuid, 0o2000: fs.ModeSetgid, 0o1000: fs.ModeSticky}

// CheckPermissions checks the form of an owner and a mode, which may be empty.
func CheckPermissions(owner, mode string) error {
	// Both names have up to 128 characters, without colons or control characters.
	if !regexp.MustCompile(`^[^:\pC]{0,128}(:[^:\pC]{1,128})?$`).MatchString(owner) {
		return fmt.Errorf("invalid owner %.80q: expected USER, USER:GROUP or :GROUP", owner)
	}
	_, err := parseMode(mode)
	return err
}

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
	if !hasPermissions && owner+mode != "" {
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
	has := permissions{unset, unset, int(e.Mode)}
	if old != nil {
		has = permissionsOf(old)
	}
	if p.uid == unset {
		p.uid = has.uid
	}
	if p.gid == unset {
		p.gid = has.gid
	}

	sameOwner := p.uid == has.uid && p.gid == has.gid
	switch {
	case e.Kind == kindFolder, p.mode == unset && sameOwner:
		p.mode = has.mode
	case p.mode == unset:
		p.mode = has.mode &^ 0o6000 // a new owner clears the setuid and setgid bits, as chown does
	case p.mode == sourceMode:
		p.mode = int(e.Mode)
	}
	return p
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

// mkdir creates a folder that its owner can write to.
func (p permissions) mkdir(dir *os.Root, name string, mode uint32) error {
	if err := dir.Mkdir(name, 0o700); errors.Is(err, fs.ErrExist) { // a concurrent copy
		return nil
	} else if err != nil {
		return err
	}

	f, info, err := openExisting(dir, name, kindFolder)
	if err != nil {
		return err
	}
	defer f.Close()
	inheritedSetgid := permissionsOf(info).mode & 0o2000
	p.mode = int(mode) | 0o700 | inheritedSetgid
	return p.apply(f)
}
