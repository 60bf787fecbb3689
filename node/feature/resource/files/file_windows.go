package files

// The action fleet:file on Windows.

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
	case f.mode >= 0 && f.mode != 0o600 && f.mode != 0o700:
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

var fileKinds = map[string]safefile.Kind{
	"present":   safefile.KindFile,
	"file":      safefile.KindFile,
	"directory": safefile.KindDirectory,
}

func ensureFile(ctx context.Context, s *fileStep) error {
	if err := s.checkForWindows(); err != nil {
		return err
	}
	c, err := s.wantedContent(ctx)
	if err != nil {
		return err
	}

	s.step.Subject = "file " + s.path
	f := fileSpec{kind: fileKinds[s.state], content: c.bytes, private: c.secret || s.mode >= 0}
	release, err := converge.Lock(ctx, s.key())
	if err != nil {
		return err
	}
	defer release()

	createParents := f.kind == safefile.KindDirectory && !s.step.Check && !s.step.Verifying
	e, err := safefile.Open(s.path, createParents)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && f.kind == safefile.KindAbsent:
		return nil
	case missing: // in check mode, an earlier step may be about to create it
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

func (f *fileInputs) guarded() bool {
	if f.guard != "" {
		return f.guard == "true"
	}
	return strings.HasSuffix(f.key(), `\system32\drivers\etc\hosts`)
}

// compare returns the change that an entry needs; what is "" if there is none.
func (f fileSpec) compare(e *safefile.Entry) (what string, commit func() error, err error) {
	switch {
	case f.kind == safefile.KindAbsent && e.Kind == safefile.KindAbsent:
		return "", nil, nil
	case f.kind == safefile.KindAbsent:
		return "remove", func() error { return e.Remove() }, nil
	case e.Kind != safefile.KindAbsent && e.Kind != f.kind:
		return "", nil, fmt.Errorf("it is %s, not %s", e.Kind, f.kind)
	}

	sddl, loose, err := e.SecurityAfter(f.private, f.kind)
	write := func() error { return e.Write(f.content, sddl, f.private) }
	switch {
	case err != nil:
		return "", nil, err
	case e.Kind == safefile.KindAbsent && f.kind == safefile.KindDirectory:
		return "create", func() error { return e.Mkdir(sddl) }, nil
	case e.Kind == safefile.KindAbsent:
		return "create", write, nil
	}

	var old []byte
	if f.content != nil {
		if old, err = e.Content(len(f.content) + 1); err != nil {
			return "", nil, err
		}
	}
	switch differs := !bytes.Equal(old, f.content); {
	case differs && loose:
		return "set the content, make it private", write, nil
	case differs:
		return "set the content", write, nil
	case loose && f.content != nil: // a process that has the old file open would keep its access
		return "make it private", write, nil
	case loose:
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
	e, err := safefile.Open(f.Path, false)
	if err != nil {
		return err
	}
	defer e.Close()
	if f.Absent {
		return e.Remove()
	}
	return e.Write(f.Content, f.SDDL, false)
}
