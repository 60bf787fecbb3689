//go:build unix

package resource

// The action fleet:file.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// fileSpec is the wanted state of a path.
type fileSpec struct {
	content

	path   string
	kind   uint32 // such as unix.S_IFREG; 0 is absent
	target string
	want   permissions

	// edit, if set, computes the file's bytes from the current ones, which are nil if it is missing.
	// A result of nil leaves it missing. The content is then only the part that edit inserts.
	edit func(old []byte) ([]byte, error)
	what string // describes the edit
}

var fileKinds = map[string]uint32{"present": unix.S_IFREG, "file": unix.S_IFREG, "directory": unix.S_IFDIR, "link": unix.S_IFLNK}

// newFileSpec returns a fileSpec with a step's path and permissions.
func newFileSpec(ctx context.Context, s *step, kind uint32) (f fileSpec, err error) {
	in := s.file
	f = fileSpec{path: in.path, kind: kind, target: in.target, want: permissions{mode: in.mode}}
	switch {
	case f.kind == 0: // state absent ignores the other inputs, so users need not remove them
		return f, nil
	case (f.target != "") != (f.kind == unix.S_IFLNK):
		return f, errors.New(`state "link" and input "target" must be used together`)
	case f.want.mode >= 0 && f.kind == unix.S_IFLNK:
		return f, errors.New("input mode: a symbolic link has no mode")
	case in.validate != "" && !strings.Contains(in.validate, "%s"):
		return f, errors.New("input validate must contain %s, which is replaced by the path of the new content; to check all files in place, use verify")
	}

	f.want.uid, err = s.lookUpID(ctx, "passwd", in.owner)
	if err != nil {
		return f, err
	}
	f.want.gid, err = s.lookUpID(ctx, "group", in.group)
	return f, err
}

func ensureFile(ctx context.Context, s *step) error {
	f, err := newFileSpec(ctx, s, fileKinds[s.file.state])
	if err != nil {
		return err
	}
	f.content, err = s.wantedContent(ctx)
	if err != nil {
		return err
	}
	return f.ensure(ctx, s)
}

// ensure makes one pass over the path.
func (f *fileSpec) ensure(ctx context.Context, s *step) error {
	s.subject = "file " + f.path
	release, err := lockResource(ctx, f.path)
	if err != nil {
		return err
	}
	defer release()

	createParents := f.kind == unix.S_IFDIR && !s.check && !s.verifying
	e, err := openEntry(f.path, createParents)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && s.file.state == "absent":
		return nil
	case missing: // in check mode, an earlier step may be about to create it
		s.printDiff(&entry{path: f.path}, f.bytes, f.content)
		return s.change("create", func() error { return fmt.Errorf("the directory %s does not exist", filepath.Dir(f.path)) })
	case err != nil:
		return err
	}
	defer e.close()

	own := f.content
	if f.edit != nil {
		f.bytes, err = e.edited(f.edit)
		if f.bytes == nil {
			return err
		}
	}

	c, err := f.compare(e)
	if err != nil {
		return err
	}
	if f.secret {
		if err := s.markSecret(e.path, own); err != nil {
			return err
		}
	}
	if len(c.what) == 0 {
		return nil
	}

	if c.replace && f.kind == unix.S_IFREG {
		s.printDiff(e, f.bytes, own)
	}
	f.warnOfSideEffects(s, e, c)
	return s.change(strings.Join(c.what, ", "), func() error { return f.validateAndApply(ctx, s, e, c) })
}

func (f *fileSpec) warnOfSideEffects(s *step, e *entry, c fileChange) {
	if c.replace && e.kind() == unix.S_IFREG && e.stat.Nlink > 1 {
		fmt.Fprintf(s.Stderr, "warning: %s has other hard links, which keep the old content\n", f.path)
	}

	defaultMode := f.kind != unix.S_IFLNK && f.want.mode < 0 && !f.secret
	if e.kind() == 0 && defaultMode && e.inheritsACL() {
		fmt.Fprintf(s.Stderr, "warning: %s gets the mode %04o, which overrides the default ACL of its directory; set mode to choose\n", f.path, c.to.mode)
	}
}

// validateAndApply makes a change as part of the step's transaction.
func (f *fileSpec) validateAndApply(ctx context.Context, s *step, e *entry, c fileChange) error {
	if s.file.guarded() && (e.movable || e.exposed()) { // that user could prevent the rollback
		return errors.New("cannot prepare a rollback, because another user can write to a directory in the path; set guard to false")
	}
	return f.apply(e, c, func(temporary string, commit func() error) error {
		if err := f.runValidation(ctx, s, temporary); err != nil {
			return err
		}
		sameContent := !c.replace && f.kind != 0
		return s.commitFile(f.path, func() (savedFile, error) { return e.save(sameContent) }, commit)
	})
}

// fileChange is how an entry differs from a fileSpec.
type fileChange struct {
	what    []string
	replace bool // otherwise only the permissions differ
	to      permissions
	fresh   bool // the new file takes no extended attributes, such as an ACL, from the old one
}

func (f *fileSpec) compare(e *entry) (c fileChange, err error) {
	insertsSecret := f.secret && f.edit != nil
	othersHaveAccess := e.stat.Mode&0o007 != 0

	switch has := e.kind(); {
	case f.kind == 0 && has == 0:
		return c, nil
	case f.kind == 0:
		return fileChange{what: []string{"remove"}}, nil
	case has == 0:
		return fileChange{what: []string{"create"}, replace: true, to: f.initialPermissions(e)}, nil
	case has == unix.S_IFLNK && f.bytes != nil:
		return fileChange{what: []string{"replace the symbolic link with a file"}, replace: true, to: f.initialPermissions(e)}, nil
	case has != f.kind:
		return c, fmt.Errorf("%s is %s, not %s", f.path, kindName(has), kindName(f.kind))
	case f.secret && f.isPlanted(e):
		return f.replacePlanted(e)
	case insertsSecret && f.want.mode < 0 && othersHaveAccess:
		// Keeping the mode would expose the secret, and restricting it could break a service.
		return c, fmt.Errorf("every user can read %s; to add a secret, set mode, and a group if a service must still read it", f.path)
	case e.target != f.target:
		c.what = []string{fmt.Sprintf("set the target (was %.200q)", e.target)}
	case f.bytes != nil:
		old, err := e.content(len(f.bytes) + 1) // the extra byte detects a longer file
		if err != nil {
			return c, err
		}
		if !bytes.Equal(old, f.bytes) {
			c.what = []string{cmp.Or(f.what, "set the content")}
		}
	}

	has := e.permissions()
	c.to = f.permissionsAfter(has, e.kind())
	c.replace = len(c.what) > 0 || f.kind == unix.S_IFLNK
	if c.to.uid != has.uid {
		c.what = append(c.what, fmt.Sprintf("set the owner (was %d)", has.uid))
	}
	if c.to.gid != has.gid {
		c.what = append(c.what, fmt.Sprintf("set the group (was %d)", has.gid))
	}
	if c.to.mode != has.mode {
		c.what = append(c.what, fmt.Sprintf("set the mode to %04o (was %04o)", c.to.mode, has.mode))
	}

	if len(c.what) > 0 {
		err = e.checkLinks()
	}
	return c, err
}

// isPlanted reports whether another user may have created the file in advance, to read a secret
// that is written to it.
func (f *fileSpec) isPlanted(e *entry) bool {
	owner := e.stat.Uid
	expected := trusted(owner) || owner == e.dirStat.Uid || int(owner) == f.want.uid
	return e.exposed() && !expected
}

// replacePlanted treats such a file as absent. Its group, mode and ACL are that user's choice.
func (f *fileSpec) replacePlanted(e *entry) (fileChange, error) {
	switch {
	case f.want.uid == -1:
		return fileChange{}, fmt.Errorf("%s belongs to user ID %d in a shared directory; set the owner to write a secret to it", f.path, e.stat.Uid)
	case f.edit != nil:
		return fileChange{}, fmt.Errorf("%s belongs to user ID %d in a shared directory; review or remove it before you add a secret", f.path, e.stat.Uid)
	}

	what := fmt.Sprintf("replace the file of user ID %d", e.stat.Uid)
	return fileChange{what: []string{what}, replace: true, to: f.initialPermissions(e), fresh: true}, e.checkLinks()
}

func (f *fileSpec) initialPermissions(e *entry) permissions {
	p := f.want
	switch {
	case p.mode >= 0:
	case f.secret && f.executable:
		p.mode = 0o700
	case f.secret:
		p.mode = 0o600
	case f.kind == unix.S_IFDIR:
		p.mode = e.directoryMode()
	case f.executable:
		p.mode = 0o755
	default:
		p.mode = 0o644
	}
	return p
}

// permissionsAfter returns the permissions after the change. Those that the inputs do not
// specify come from the existing file.
func (f *fileSpec) permissionsAfter(has permissions, kind uint32) permissions {
	p := f.want
	if p.uid == -1 {
		p.uid = has.uid
	}
	if p.gid == -1 {
		p.gid = has.gid
	}
	if p.mode >= 0 {
		return p
	}

	p.mode = has.mode
	if f.secret {
		p.mode &^= 0o007
	}
	if f.executable && p.mode&0o100 == 0 {
		p.mode |= (p.mode & 0o444) >> 2 // add an execute bit for each read bit
	}
	if kind == unix.S_IFREG && (p.uid != has.uid || p.gid != has.gid) { // as chown does
		p.mode &^= unix.S_ISUID | unix.S_ISGID
	}
	return p
}

// apply prepares a change, and calls install with a function that commits it. If there is new
// content, install also gets the path of its temporary copy.
func (f *fileSpec) apply(e *entry, c fileChange, install func(temporary string, commit func() error) error) error {
	if c.fresh {
		return e.writeLike(nil, f.bytes, c.to, install)
	}
	if c.replace && f.kind == unix.S_IFREG {
		return e.write(f.bytes, c.to, install)
	}
	return install("", func() error {
		switch {
		case f.kind == 0:
			return e.remove()
		case !c.replace:
			return c.to.apply(e.file)
		case f.kind == unix.S_IFDIR:
			return e.mkdir(c.to)
		}
		return e.symlink(f.target, c.to)
	})
}

func (f *fileSpec) runValidation(ctx context.Context, s *step, path string) error {
	if s.file.validate == "" || path == "" {
		return nil
	}

	script := strings.NewReplacer(`'%s'`, `"$1"`, `"%s"`, `"$1"`, `%s`, `"$1"`).Replace(s.file.validate)
	stdout, err := s.read(ctx, "sh", "-c", script, "validate", path)
	e, rejected := errors.AsType[*exitError](err)
	switch {
	case !rejected:
		return err
	case f.secret:
		return fmt.Errorf("not changed: the validate command exited with code %d; its output is hidden because the content has a secret", e.code)
	}
	return fmt.Errorf("not changed: %w", s.rejection(ctx, "validate", e.code, strings.ReplaceAll(stdout+e.stderr, path, f.path)))
}
