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
	path    string
	kind    uint32 // such as unix.S_IFREG; 0 is absent
	content []byte // nil leaves it as it is
	secret  bool   // content has a secret
	target  string
	want    permissions

	validate string
	service  fileService
	guard    string // "true", "false", or "" to decide by path and service
}

var fileKinds = map[string]uint32{"present": unix.S_IFREG, "file": unix.S_IFREG, "directory": unix.S_IFDIR, "link": unix.S_IFLNK}

func readFileSpec(ctx context.Context, s *step) (*fileSpec, error) {
	in, err := readFileInputs(s)
	if err != nil {
		return nil, err
	}
	f := &fileSpec{
		path: in.path, kind: fileKinds[in.state], target: in.target, want: permissions{mode: in.mode},
		validate: in.validate, service: in.service, guard: in.guard,
	}
	switch {
	case f.kind == 0: // state absent ignores the other inputs, so users need not remove them
		return f, nil
	case (f.target != "") != (f.kind == unix.S_IFLNK):
		return nil, errors.New("state \"link\" and input \"target\" must be used together")
	case f.want.mode >= 0 && f.kind == unix.S_IFLNK:
		return nil, errors.New("input mode: a symbolic link has no mode")
	case f.validate != "" && !strings.Contains(f.validate, "%s"):
		return nil, errors.New("input validate must contain %s, which is replaced by the path of the new content")
	}
	if f.want.uid, err = s.lookUpID(ctx, "passwd", in.owner); err != nil {
		return nil, err
	}
	if f.want.gid, err = s.lookUpID(ctx, "group", in.group); err != nil {
		return nil, err
	}
	f.content, f.secret, err = in.openContent(ctx, s)
	return f, err
}

func ensureFile(ctx context.Context, s *step) error {
	f, err := readFileSpec(ctx, s)
	if err != nil {
		return err
	}
	s.subject = "file " + f.path
	release, err := s.lockFile(ctx, f.path, f.guarded())
	if err != nil {
		return err
	}
	defer release()
	e, err := openEntry(f.path, f.kind == unix.S_IFDIR && !s.check && !s.verifying)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && f.kind == 0:
		return f.service.finish(ctx, s, f.path)
	case missing: // in check mode, an earlier step may be about to create it
		return s.change("create", func() error { return fmt.Errorf("the directory %s does not exist", filepath.Dir(f.path)) })
	case err != nil:
		return err
	}
	defer e.close()
	c, err := f.compare(e)
	switch {
	case err != nil:
		return err
	case len(c.what) == 0:
		return f.service.finish(ctx, s, f.path)
	}
	what := strings.Join(c.what, ", ")
	apply := func(around func(commit func() error) error) error { return f.apply(ctx, s, e, c, around) }
	if f.guarded() {
		return f.service.changeGuarded(ctx, s, what, func() (undo, error) { return f.undoFor(e) }, apply)
	}
	return f.service.changeFile(ctx, s, f.path, what, apply)
}

// fileChange is how an entry differs from a fileSpec.
type fileChange struct {
	what    []string
	replace bool // otherwise only the permissions differ
	to      permissions
}

func (f *fileSpec) compare(e *entry) (c fileChange, err error) {
	switch has := e.kind(); {
	case f.kind == 0 && has == 0:
		return c, nil
	case f.kind == 0:
		return fileChange{what: []string{"remove"}}, nil
	case has == 0:
		return fileChange{[]string{"create"}, true, f.initialPermissions()}, nil
	case has == unix.S_IFLNK && f.content != nil:
		return fileChange{[]string{"replace the symbolic link with a file"}, true, f.initialPermissions()}, nil
	case has != f.kind:
		return c, fmt.Errorf("%s is %s, not %s", f.path, kindName(has), kindName(f.kind))
	case f.secret && f.want.uid == -1 && !trusted(e.stat.Uid) && e.exposed() && e.stat.Uid != e.dirStat.Uid:
		return c, fmt.Errorf("%s belongs to user ID %d in a shared directory; set the owner to write a secret to it", f.path, e.stat.Uid)
	case e.target != f.target:
		c.what = []string{fmt.Sprintf("set the target (was %.200q)", e.target)}
	case f.content != nil:
		old, err := e.content(len(f.content) + 1)
		if err != nil {
			return c, err
		}
		if !bytes.Equal(old, f.content) {
			c.what = []string{"set the content"}
		}
	}
	has := e.permissions()
	c.to, c.replace = f.permissionsAfter(has, e.kind()), len(c.what) > 0 || f.kind == unix.S_IFLNK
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

func (f *fileSpec) initialPermissions() permissions {
	p := f.want
	switch {
	case p.mode >= 0:
	case f.secret:
		p.mode = 0o600
	case f.kind == unix.S_IFDIR:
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
	if p.mode = has.mode; f.secret {
		p.mode &^= 0o007
	}
	if kind == unix.S_IFREG && (p.uid != has.uid || p.gid != has.gid) { // as chown does
		p.mode &^= unix.S_ISUID | unix.S_ISGID
	}
	return p
}

// apply prepares and validates a change, and then calls the around callback with a function
// that commits it.
func (f *fileSpec) apply(ctx context.Context, s *step, e *entry, c fileChange, around func(commit func() error) error) error {
	if c.replace && f.kind == unix.S_IFREG {
		return e.write(f.content, c.to, func(path string, commit func() error) error {
			if err := f.runValidation(ctx, s, path); err != nil {
				return err
			}
			return around(commit)
		})
	}
	return around(func() error {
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
	if f.validate == "" {
		return nil
	}
	script := strings.NewReplacer(`'%s'`, `"$1"`, `"%s"`, `"$1"`, `%s`, `"$1"`).Replace(f.validate)
	stdout, err := s.read(ctx, "sh", "-c", script, "validate", path)
	e, rejected := errors.AsType[*exitError](err)
	switch {
	case !rejected:
		return err
	case f.secret:
		return fmt.Errorf("not changed: the validate command exited with code %d; its output is hidden because the content has a secret", e.code)
	}
	fmt.Fprint(s.Stderr, stdout, e.stderr)
	return fmt.Errorf("not changed: %w", &exitError{"the validate command", e.code, cmp.Or(e.stderr, stdout)})
}
