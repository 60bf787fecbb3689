//go:build unix

package files

// This file compares what is at a path (a safefile.Entry) with the state that a fleet:file step wants
// (a fileSpec), and describes the change that is needed. It changes nothing. Stricter rules apply to
// content with a secret, so that other users cannot read it.

import (
	"bytes"
	"cmp"
	"fmt"

	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/safefile"
)

// fileChange is how an entry differs from a fileSpec.
type fileChange struct {
	what    []string // the differences, as the step reports them
	replace bool     // otherwise only the permissions differ
	to      safefile.Permissions
	fresh   bool // the new file takes no extended attributes, such as an ACL, from the old one
}

// compare returns the change that an entry needs. Its field what is empty if there is none.
func (f *fileSpec) compare(e *safefile.Entry) (c fileChange, err error) {
	switch has := e.Kind(); {
	case f.kind == kindAbsent && has == kindAbsent:
		return c, nil
	case f.kind == kindAbsent:
		return fileChange{what: []string{"remove"}}, nil
	case has == kindAbsent:
		return fileChange{what: []string{cmp.Or(f.whatIfMissing, "create")}, replace: true, to: f.initialPermissions(e)}, nil
	case has != f.kind:
		return c, fmt.Errorf("%s is %s, not %s", f.path, safefile.KindName(has), safefile.KindName(f.kind))
	case f.secret && f.isPlanted(e):
		return f.replacePlanted(e)
	}
	return f.compareExisting(e)
}

// compareExisting compares the target, content and permissions of an entry that has the wanted kind.
func (f *fileSpec) compareExisting(e *safefile.Entry) (c fileChange, err error) {
	insertsSecret := f.secret && f.edit != nil
	othersHaveAccess := e.Stat.Mode&0o007 != 0
	if insertsSecret && !f.setsMode() && othersHaveAccess {
		// Keeping the mode would expose the secret, and restricting it could break a service.
		return c, fmt.Errorf("every user can read %s; to add a secret, set mode, and a group if a service must still read it", f.path)
	}

	switch {
	case e.Target != f.target:
		c.what = []string{fmt.Sprintf("set the target (was %.200q)", e.Target)}
	case f.bytes != nil: // otherwise the step accepts any content
		old, err := e.Content(len(f.bytes) + 1) // the extra byte detects a longer file
		if err != nil {
			return c, err
		}
		if !bytes.Equal(old, f.bytes) {
			c.what = []string{cmp.Or(f.what, "set the content")}
		}
	}

	// Permissions are set through an open file. Links are never opened, so a link is replaced even to
	// change its owner.
	c.replace = len(c.what) > 0 || f.kind == unix.S_IFLNK
	c.to = f.permissionsAfter(e.Permissions(), e.Kind())
	c.what = append(c.what, permissionChanges(e.Permissions(), c.to)...)
	if len(c.what) == 0 {
		return c, nil
	}
	return c, e.CheckLinks()
}

// permissionChanges describes each difference for the step's report.
func permissionChanges(from, to safefile.Permissions) (what []string) {
	if to.UID != from.UID {
		what = append(what, fmt.Sprintf("set the owner (was %d)", from.UID))
	}
	if to.GID != from.GID {
		what = append(what, fmt.Sprintf("set the group (was %d)", from.GID))
	}
	if to.Mode != from.Mode {
		what = append(what, fmt.Sprintf("set the mode to %04o (was %04o)", to.Mode, from.Mode))
	}
	return what
}

// isPlanted reports whether another user may have created the file in advance, to read a secret
// that is written to it.
func (f *fileSpec) isPlanted(e *safefile.Entry) bool {
	owner := e.Stat.Uid
	expected := safefile.Trusted(owner) || owner == e.DirStat.Uid || int(owner) == f.want.UID
	return e.Exposed() && !expected
}

// replacePlanted treats such a file as absent. Its group, mode and ACL are that user's choice.
func (f *fileSpec) replacePlanted(e *safefile.Entry) (fileChange, error) {
	switch {
	case f.want.UID == unsetID:
		return fileChange{}, fmt.Errorf("%s belongs to user ID %d in a shared directory; set the owner to write a secret to it", f.path, e.Stat.Uid)
	case f.edit != nil:
		return fileChange{}, fmt.Errorf("%s belongs to user ID %d in a shared directory; review or remove it before you add a secret", f.path, e.Stat.Uid)
	}

	what := fmt.Sprintf("replace the file of user ID %d", e.Stat.Uid)
	return fileChange{what: []string{what}, replace: true, to: f.initialPermissions(e), fresh: true}, e.CheckLinks()
}

func (f *fileSpec) initialPermissions(e *safefile.Entry) safefile.Permissions {
	p := f.want
	switch {
	case f.setsMode(): // no default is needed
	case f.secret && f.executable:
		p.Mode = 0o700
	case f.secret:
		p.Mode = 0o600
	case f.kind == unix.S_IFDIR:
		p.Mode = e.DirectoryMode()
	case f.executable:
		p.Mode = 0o755
	default:
		p.Mode = 0o644
	}
	return p
}

// permissionsAfter returns the permissions after the change. Those that the inputs do not
// specify come from the existing file.
func (f *fileSpec) permissionsAfter(has safefile.Permissions, kind uint32) safefile.Permissions {
	p := f.want
	if p.UID == unsetID {
		p.UID = has.UID
	}
	if p.GID == unsetID {
		p.GID = has.GID
	}
	if f.setsMode() {
		return p
	}

	p.Mode = has.Mode
	if f.secret {
		p.Mode &^= 0o007
	}
	if f.executable && p.Mode&0o100 == 0 {
		p.Mode |= (p.Mode & 0o444) >> 2 // add an execute bit for each read bit
	}
	if kind == unix.S_IFREG && (p.UID != has.UID || p.GID != has.GID) { // as chown does
		p.Mode &^= unix.S_ISUID | unix.S_ISGID
	}
	return p
}
