//go:build unix

package files

// The action fleet:file.
//
// A pass opens the path, compares it with a fileSpec, and applies the resulting fileChange. New content
// goes to a temporary copy first. The input validate checks that copy, the step's transaction saves
// the old state if it may have to roll back, and only then does the copy replace the file.
//
// Every change goes through Step.Change, which takes a description and a function. It does not call
// the function in check mode (a dry run), or in the pass that only verifies the result.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/safefile"
	"fleet/node/fleet"
	"fleet/node/system/filecaps"
	"fleet/node/system/safelink"
)

const (
	kindAbsent = 0  // the kind of a path that does not exist, or must not
	unsetID    = -1 // the step does not specify the owner, or the group
)

// fileSpec is the wanted state of a path.
type fileSpec struct {
	content

	path   string
	kind   uint32 // such as unix.S_IFREG, or kindAbsent
	target string // of a symbolic link
	want   safefile.Permissions

	// edit is set by actions that change only a line or a block, which is then the spec's content. It
	// computes the whole file from the current one. For both, nil means that the file is missing.
	edit func(old []byte) ([]byte, error)
	what string // describes the edit

	whatIfMissing string // describes the edit in a check, if the step itself would not create the file
}

// setsMode reports whether the step has the input mode.
func (f *fileSpec) setsMode() bool { return f.want.Mode >= 0 }

// fileKinds maps the input state to a kind. The state "absent" has no entry, and so yields kindAbsent.
var fileKinds = map[string]uint32{"present": unix.S_IFREG, "file": unix.S_IFREG, "directory": unix.S_IFDIR, "link": unix.S_IFLNK}

// newFileSpec returns a fileSpec with a step's path and permissions.
func newFileSpec(ctx context.Context, s *fileStep, kind uint32) (f fileSpec, err error) {
	f = fileSpec{path: s.path, kind: kind, target: s.target, want: safefile.Permissions{Mode: s.mode}}
	isLink := f.kind == unix.S_IFLNK
	hasTarget := f.target != ""
	switch {
	case f.kind == kindAbsent: // state absent ignores the other inputs, so users need not remove them
		return f, nil
	case isLink != hasTarget:
		return f, errors.New(`state "link" and input "target" must be used together`)
	case isLink && f.setsMode():
		return f, errors.New("input mode: a symbolic link has no mode")
	case s.validate != "" && !strings.Contains(s.validate, "%s"):
		return f, errors.New("input validate must contain %s, which is replaced by the path of the new content; to check all files in place, use verify")
	}

	f.want.UID, err = s.tx.actions.Accounts.LookUpID(ctx, s.step, "passwd", s.owner)
	if err != nil {
		return f, err
	}
	f.want.GID, err = s.tx.actions.Accounts.LookUpID(ctx, s.step, "group", s.group)
	return f, err
}

func ensureFile(ctx context.Context, s *fileStep) error {
	f, err := newFileSpec(ctx, s, fileKinds[s.state])
	if err != nil {
		return err
	}
	f.content, err = s.wantedContent(ctx)
	if err != nil {
		return err
	}
	return f.ensure(ctx, s)
}

// resolve returns the path to change. A regular file is written through a link at its path.
func (f *fileSpec) resolve() (string, error) {
	if f.kind != unix.S_IFREG {
		return f.path, nil
	}
	return safelink.Resolve(f.path)
}

// ensure makes one pass over the path.
func (f *fileSpec) ensure(ctx context.Context, s *fileStep) error {
	s.step.Subject = "file " + f.path
	path, err := f.resolve()
	if err != nil {
		return err
	}
	release, err := converge.Lock(ctx, path)
	if err != nil {
		return err
	}
	defer release()

	createParents := f.kind == unix.S_IFDIR && !s.step.Check && !s.step.Verifying
	e, err := safefile.Open(path, createParents)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && s.state == "absent":
		return nil
	case missing:
		// The parent directory is missing. In check mode, an earlier step may be about to create it, so
		// the error comes from within Change, which only reports the change in that mode.
		s.printDiff(&safefile.Entry{Path: f.path}, f.bytes, f.content)
		return s.step.Change("create", func() error { return fmt.Errorf("the directory %s does not exist", filepath.Dir(path)) })
	case err != nil:
		return err
	}
	defer e.Close()

	if f.edit == nil {
		return f.ensureEntry(ctx, s, e, f.content)
	}

	edited, err := applyEdit(e, f.edit)
	if err != nil {
		return err
	}
	if edited == nil { // the file is missing, and stays so
		return nil
	}
	wholeFile := *f
	wholeFile.bytes = edited
	return wholeFile.ensureEntry(ctx, s, e, f.content)
}

// ensureEntry makes an open entry match f, which must describe the whole file. fromStep is the part
// of the content that the step supplies, which is needed to mask its secrets in the output.
func (f *fileSpec) ensureEntry(ctx context.Context, s *fileStep, e *safefile.Entry, fromStep content) error {
	c, err := f.compare(e)
	if err != nil {
		return err
	}
	if f.secret {
		if err := s.markSecret(e.Path, fromStep); err != nil {
			return err
		}
	}
	if len(c.what) == 0 {
		return f.checkACL(s, e)
	}

	if c.replace && f.kind == unix.S_IFREG {
		s.printDiff(e, f.bytes, fromStep)
	}
	if err := f.warnOfSideEffects(s, e, c); err != nil {
		return err
	}

	description := strings.Join(c.what, ", ")
	return s.step.Change(description, func() error {
		return f.validateAndApply(ctx, s, e, c)
	})
}

// checkACL sets s.unmet if an entry has the step's mode, but an ACL gives more access. The ACL is not
// removed: no input can declare one, so a service may depend on it.
func (f *fileSpec) checkACL(s *fileStep, e *safefile.Entry) error {
	if f.kind == kindAbsent || !f.setsMode() {
		return nil
	}
	own, inherited, err := e.HiddenAccess()
	if err != nil {
		return fmt.Errorf("%s: %w", s.step.Subject, err)
	}

	if len(inherited) > 0 {
		s.step.Remark("the default ACL of its directory also gives access to %s", fleet.FewOf(inherited))
	}
	if len(own) > 0 && s.unmet == nil {
		s.unmet = fmt.Errorf("%s: its ACL gives %s more access than the mode %04o; remove the ACL with setfacl -b, or omit mode",
			s.step.Subject, fleet.FewOf(own), f.want.Mode)
	}
	return nil
}

func (f *fileSpec) warnOfSideEffects(s *fileStep, e *safefile.Entry, c fileChange) error {
	if c.replace && e.Kind() == unix.S_IFREG && e.Stat.Nlink > 1 {
		fmt.Fprintf(s.step.Stderr, "warning: %s has other hard links, which keep the old content\n", f.path)
	}

	defaultMode := f.kind != unix.S_IFLNK && !f.setsMode() && !f.secret
	if e.Kind() == kindAbsent && defaultMode && e.InheritsACL() {
		fmt.Fprintf(s.step.Stderr, "warning: %s gets the mode %04o, which overrides the default ACL of its directory; set mode to choose\n", f.path, c.to.Mode)
	}

	stays := e.Kind() == unix.S_IFREG && f.kind == unix.S_IFREG
	newOwner := c.to.UID != e.Permissions().UID || c.to.GID != e.Permissions().GID
	if !stays || (!c.replace && !newOwner) {
		return nil
	}
	capabilities, err := filecaps.Of(e.File)
	if capabilities != "" {
		s.step.Remark("it loses its file capabilities; to restore them, run setcap '%s' on it", capabilities)
	}
	return err
}
