package files

// This file implements the action fleet:file on Windows, which makes a path a file, a directory or absent.
//
// Windows has access control lists (ACLs) instead of modes, so the action offers only one choice of
// permissions: a private path denies access to ordinary users. A path is made private if its content
// has a secret, or if the step sets the mode 0600 or 0700. Otherwise it keeps or inherits its ACL.
// An owner and ACL are passed around in Windows's text format, SDDL.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/safefile"
)

// hasMode reports whether the step sets the input mode.
func (f *fileInputs) hasMode() bool { return f.mode >= 0 }

// checkForWindows rejects the inputs that only Unix supports.
func (f *fileInputs) checkForWindows() error {
	switch {
	case f.state == "absent": // state absent ignores the other inputs, so users need not remove them
	case f.state == "link" || f.target != "":
		return errors.New("state \"link\" and input \"target\" are not supported on Windows")
	case f.owner != "" || f.group != "":
		return errors.New("the inputs owner and group are not supported on Windows")
	case f.validate != "":
		return errors.New("input validate is not supported on Windows")
	case f.hasMode() && f.mode != 0o600 && f.mode != 0o700:
		return fmt.Errorf("input mode: %04o is not supported on Windows; use 0600 or 0700 to deny ordinary users access, or omit it", f.mode)
	}
	return nil
}

// fileSpec is the wanted state of a path.
type fileSpec struct {
	kind    safefile.Kind
	content []byte // nil leaves it as it is
	private bool
}

// fileKinds maps the input state to a kind. The state "absent" gets the zero value, KindAbsent.
var fileKinds = map[string]safefile.Kind{
	"present":   safefile.KindFile,
	"file":      safefile.KindFile,
	"directory": safefile.KindDirectory,
}

// ensureFile brings the step's path to the wanted state. It makes each change through Step.Change,
// which in check mode reports the change without calling its function.
func ensureFile(ctx context.Context, s *fileStep) error {
	if err := s.checkForWindows(); err != nil {
		return err
	}
	c, err := s.wantedContent(ctx)
	if err != nil {
		return err
	}

	s.step.Subject = "file " + s.path
	f := fileSpec{kind: fileKinds[s.state], content: c.bytes, private: c.secret || s.hasMode()}
	release, err := converge.Lock(ctx, s.key())
	if err != nil {
		return err
	}
	defer release()

	createParents := f.kind == safefile.KindDirectory && !s.step.Check && !s.step.Verifying
	e, err := safefile.Open(s.path, createParents)
	parentMissing := errors.Is(err, fs.ErrNotExist) // Open succeeds if only the path itself is missing
	switch {
	case parentMissing && f.kind == safefile.KindAbsent:
		return nil
	case parentMissing:
		// Fail only in a real run. In check mode, an earlier step may be about to create the directory.
		return s.step.Change("create", func() error { return fmt.Errorf("the directory %s does not exist", filepath.Dir(s.path)) })
	case err != nil:
		return err
	}
	defer e.Close()

	what, commit, err := f.compare(e)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", s.step.Subject, err)
	case what == "":
		return nil
	}

	save := func() (guard.SavedFile, error) { return saveEntry(e) }
	return s.step.Change(what, func() error { return s.commitFile(s.path, save, commit) })
}

// Only Unix has these actions; Step.Admit rejects them.
func ensureLine(context.Context, *fileStep) error  { return errors.ErrUnsupported }
func ensureBlock(context.Context, *fileStep) error { return errors.ErrUnsupported }
func ensureTree(context.Context, *fileStep) error  { return errors.ErrUnsupported }

// key identifies the path in locks and markers.
func (f *fileInputs) key() string { return strings.ToLower(f.path) }

// guarded reports whether a change is rolled back if it cuts the host off from the fleet. Unless the
// step sets the input guard, that applies only to the hosts file.
func (f *fileInputs) guarded() bool {
	if f.guard != "" {
		return f.guard == "true"
	}
	return strings.HasSuffix(f.key(), `\system32\drivers\etc\hosts`)
}

// compare returns a description of the change that an entry needs, or "" if there is none, and a
// function that makes that change.
func (f fileSpec) compare(e *safefile.Entry) (what string, commit func() error, err error) {
	switch {
	case f.kind == safefile.KindAbsent && e.Kind == safefile.KindAbsent:
		return "", nil, nil
	case f.kind == safefile.KindAbsent:
		return "remove", func() error { return e.Remove() }, nil
	case e.Kind != safefile.KindAbsent && e.Kind != f.kind:
		return "", nil, fmt.Errorf("it is %s, not %s", e.Kind, f.kind)
	}

	sddl, mustRestrict, err := e.SecurityAfter(f.private, f.kind)
	if err != nil {
		return "", nil, err
	}

	write := func() error { return e.Write(f.content, sddl, f.private) }
	switch {
	case e.Kind == safefile.KindAbsent && f.kind == safefile.KindDirectory:
		return "create", func() error { return e.Mkdir(sddl) }, nil
	case e.Kind == safefile.KindAbsent:
		return "create", write, nil
	}

	var old []byte
	if f.content != nil {
		// One extra byte is enough to notice that the file is longer.
		if old, err = e.Content(len(f.content) + 1); err != nil {
			return "", nil, err
		}
	}
	switch differs := !bytes.Equal(old, f.content); {
	case differs && mustRestrict:
		return "set the content, make it private", write, nil
	case differs:
		return "set the content", write, nil
	case mustRestrict && f.content != nil:
		// Replace the file, because a process that has it open would keep its access despite a new ACL.
		return "make it private", write, nil
	case mustRestrict:
		return "make it private", func() error { return e.Restrict(sddl) }, nil
	}
	return "", nil, nil
}

// saveEntry returns the undo data that restores an entry.
func saveEntry(e *safefile.Entry) (guard.SavedFile, error) {
	if e.Kind == safefile.KindAbsent {
		return guard.SavedFile{Path: e.Path, Absent: true}, nil
	}
	if e.Kind != safefile.KindFile || e.Size() > maxSavedFile {
		return guard.SavedFile{}, errCannotSave
	}

	content, contentErr := e.Content(maxSavedFile)
	sddl, sddlErr := safefile.ReadSDDL(e.File)
	return guard.SavedFile{Path: e.Path, Content: content, SDDL: sddl}, errors.Join(contentErr, sddlErr)
}

// Restore returns a path to its saved state.
func Restore(f guard.SavedFile) error {
	const createParents = false
	e, err := safefile.Open(f.Path, createParents)
	if err != nil {
		return err
	}
	defer e.Close()
	if f.Absent {
		return e.Remove()
	}

	const requirePrivate = false // the saved ACL is restored as it was
	return e.Write(f.Content, f.SDDL, requirePrivate)
}
