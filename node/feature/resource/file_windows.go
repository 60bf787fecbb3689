package resource

// The action fleet:file on Windows.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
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
	kind    fileKind
	content []byte // nil leaves it as it is
	private bool
}

var fileKinds = map[string]fileKind{"present": kindFile, "file": kindFile, "directory": kindDirectory}

func ensureFile(ctx context.Context, s *step) error {
	in := s.file
	if err := in.checkForWindows(); err != nil {
		return err
	}
	c, err := s.wantedContent(ctx)
	if err != nil {
		return err
	}

	s.subject = "file " + in.path
	f := fileSpec{kind: fileKinds[in.state], content: c.bytes, private: c.secret || in.mode >= 0}
	release, err := lockResource(ctx, in.key())
	if err != nil {
		return err
	}
	defer release()

	createParents := f.kind == kindDirectory && !s.check && !s.verifying
	e, err := openEntry(in.path, createParents)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && f.kind == kindAbsent:
		return nil
	case missing: // in check mode, an earlier step may be about to create it
		return s.change("create", func() error { return fmt.Errorf("the directory %s does not exist", filepath.Dir(in.path)) })
	case err != nil:
		return err
	}
	defer e.close()

	what, commit, err := f.compare(e)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", s.subject, err)
	case what == "":
		return nil
	}
	return s.change(what, func() error { return s.commitFile(in.path, e.save, commit) })
}

// Only Unix has these actions; step.admit rejects them.
var ensureLine, ensureBlock, ensureTree action

// key identifies the path in locks and markers.
func (f *fileInputs) key() string { return strings.ToLower(f.path) }

func (f *fileInputs) guarded() bool {
	if f.guard != "" {
		return f.guard == "true"
	}
	return strings.HasSuffix(f.key(), `\system32\drivers\etc\hosts`)
}

// compare returns the change that an entry needs; what is "" if there is none.
func (f fileSpec) compare(e *entry) (what string, commit func() error, err error) {
	switch {
	case f.kind == kindAbsent && e.kind == kindAbsent:
		return "", nil, nil
	case f.kind == kindAbsent:
		return "remove", func() error { return e.remove(e.name) }, nil
	case e.kind != kindAbsent && e.kind != f.kind:
		return "", nil, fmt.Errorf("it is %s, not %s", e.kind, f.kind)
	}

	sddl, loose, err := e.securityAfter(f.private, f.kind)
	write := func() error { return e.write(f.content, sddl, f.private) }
	switch {
	case err != nil:
		return "", nil, err
	case e.kind == kindAbsent && f.kind == kindDirectory:
		return "create", func() error { return e.mkdir(sddl) }, nil
	case e.kind == kindAbsent:
		return "create", write, nil
	}

	var old []byte
	if f.content != nil {
		if old, err = e.content(len(f.content) + 1); err != nil {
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
		return "make it private", func() error { return e.restrict(sddl) }, nil
	}
	return "", nil, nil
}

// save returns the undo data that restores an entry.
func (e *entry) save() (savedFile, error) {
	if e.kind == kindAbsent {
		return savedFile{Path: e.path, Absent: true}, nil
	}
	if e.kind != kindFile || e.info.FileSizeHigh > 0 || e.info.FileSizeLow > maxSavedFile {
		return savedFile{}, errCannotSave
	}

	content, contentErr := e.content(maxSavedFile)
	sddl, sddlErr := readSDDL(e.file)
	return savedFile{Path: e.path, Content: content, SDDL: sddl}, errors.Join(contentErr, sddlErr)
}

func (f savedFile) restore() error {
	e, err := openEntry(f.Path, false)
	if err != nil {
		return err
	}
	defer e.close()
	if f.Absent {
		return e.remove(e.name)
	}
	return e.write(f.Content, f.SDDL, false)
}
