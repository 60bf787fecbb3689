//go:build unix

package files

// This file makes the change that a fleet:file step needs. New content goes to a temporary copy,
// which the step's validate command can reject before it replaces the file.

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/safefile"
)

// validateAndApply makes a change as part of the step's transaction, in this order:
//
//  1. apply writes the new content, if any, to a temporary copy.
//  2. runValidation checks that copy.
//  3. commitFile saves the old state if a rollback may need it, and then commits the change.
func (f *fileSpec) validateAndApply(ctx context.Context, s *fileStep, e *safefile.Entry, c fileChange) error {
	// A guarded change is rolled back if it cuts the host off from the fleet. A user who can rename a
	// directory in the path, or write to the last one, could prevent the rollback.
	if s.guarded() && (e.Movable || e.Exposed()) {
		return errors.New("cannot prepare a rollback, because another user can write to a directory in the path; set guard to false")
	}

	sameContent := !c.replace && f.kind != kindAbsent
	saveOldState := func() (guard.SavedFile, error) { return saveEntry(e, sameContent) }

	validateAndCommit := func(temporary string, commit func() error) error {
		if err := f.runValidation(ctx, s, temporary); err != nil {
			return err
		}
		return s.commitFile(f.path, saveOldState, commit)
	}
	return f.apply(e, c, validateAndCommit)
}

// An installFunc accepts a prepared change by calling commit. Until then, the path is untouched.
// temporary is the path of the copy with the new content, or noCopy. This is a callback because the
// copy exists only while Entry.Write runs.
type installFunc func(temporary string, commit func() error) error

const noCopy = "" // the change writes no content

// apply prepares a change, and passes it to install. Steps and rollbacks both use it.
func (f *fileSpec) apply(e *safefile.Entry, c fileChange, install installFunc) error {
	if c.fresh {
		return e.WriteLike(nil, f.bytes, c.to, install) // no file to take extended attributes from
	}
	if c.replace && f.kind == unix.S_IFREG {
		return e.Write(f.bytes, c.to, install)
	}

	commit := func() error { return f.applyWithoutCopy(e, c) }
	return install(noCopy, commit)
}

// applyWithoutCopy makes a change that writes no content, and so needs no preparation.
func (f *fileSpec) applyWithoutCopy(e *safefile.Entry, c fileChange) error {
	switch {
	case f.kind == kindAbsent:
		return e.Remove()
	case !c.replace: // only the permissions differ
		return e.SetPermissions(c.to)
	case f.kind == unix.S_IFDIR:
		return e.Mkdir(c.to)
	}
	return e.Symlink(f.target, c.to)
}

// runValidation runs the input validate on the temporary copy at path, if there is one.
func (f *fileSpec) runValidation(ctx context.Context, s *fileStep, path string) error {
	if s.validate == "" || path == noCopy {
		return nil
	}

	// The path is passed as an argument, so that the shell does not interpret it.
	script := strings.NewReplacer(`'%s'`, `"$1"`, `"%s"`, `"$1"`, `%s`, `"$1"`).Replace(s.validate)
	stdout, err := s.step.Read(ctx, "sh", "-c", script, "validate", path)
	if err == nil {
		return nil
	}

	e, rejected := errors.AsType[*converge.ExitError](err)
	if !rejected {
		return err
	}
	output := strings.ReplaceAll(stdout+e.Stderr, path, f.path) // name the real file, not its copy
	return fmt.Errorf("not changed: %w", s.reportFailedCheck(ctx, "validate", e.Code, output))
}
