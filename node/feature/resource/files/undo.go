package files

// Before a transaction changes a file, it adds the file's current state to an undo record on disk. Package
// guard restores the files from that record if the transaction fails or the agent crashes. A transaction
// that cannot fail after writing its files runs without the guard (tx.protected is false), and saves nothing.

import (
	"errors"
	"fmt"

	"fleet/node/document"
	"fleet/node/feature/resource/guard"
)

var errCannotSave = fmt.Errorf("cannot prepare a rollback of a special file or of more than %d MiB", maxSavedFile>>20)

// commitFile calls commit once the undo record has the current state of the path.
func (s *fileStep) commitFile(path string, current func() (guard.SavedFile, error), commit func() error) error {
	if err := s.tx.saveForUndo(s, path, current); err != nil {
		return err
	}
	if err := s.tx.flush(); err != nil {
		return err
	}
	return commit()
}

// saveForUndo adds a path to the undo record. The caller must call flush before it changes the path.
func (tx *transaction) saveForUndo(s *fileStep, path string, current func() (guard.SavedFile, error)) error {
	tx.changed = append(tx.changed, path)
	if !tx.protected {
		return nil
	}

	f, err := current()
	if err != nil {
		return s.proceedWithoutUndo(path, err)
	}
	if tx.saved+len(f.Content) > maxSavedFile {
		return s.proceedWithoutUndo(path, errCannotSave)
	}

	undo := tx.actions.Guard.PendingUndo()
	undo.Entries = append(undo.Entries, f)
	tx.saved += len(f.Content)
	return nil
}

// proceedWithoutUndo returns nil if the step may change a path although saving it failed with err.
// Only an unguarded fleet:file step may, and only for a large or special file. The reload is then
// marked as pending, so that later runs retry it if it fails.
func (s *fileStep) proceedWithoutUndo(path string, err error) error {
	if !errors.Is(err, errCannotSave) || s.step.Step.Action != document.ActionFile {
		return fmt.Errorf("%s: %w", path, err)
	}
	if s.guarded() {
		return fmt.Errorf("%w; set guard to false", err)
	}

	fmt.Fprintf(s.step.Stderr, "%s: %v, so this change is final\n", path, err)
	s.pending = true
	return s.service.markPending(s, s.key())
}

// flush writes the undo record to disk.
func (tx *transaction) flush() error {
	if !tx.protected {
		return nil
	}
	return tx.actions.Guard.StoreUndo()
}
