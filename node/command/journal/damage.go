package journal

// A journal that has lost its end looks like one that a crash interrupted, but the host would
// forget commands that it has run. To tell them apart, a second file notes the journal's size after
// each fsync. The note is not synced. It can therefore be behind the journal, or missing, but never
// ahead: a journal that is shorter than its note has lost durable records.

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"fleet/node/fleet"
)

// sizeNoteFormat has the journal's start time, its compaction watermark and its durable size. The
// first two identify the file, because release 0.4.0 compacts a journal without updating the note.
// The width is fixed, so that a note can be overwritten in place, even on a full disk.
const sizeNoteFormat = "v1 %020d %020d %020d\n"

func sizeNoteName(path string) string { return path + ".size" }

// noteSizeLocked records how much of the journal is durable. It ignores errors, because a note
// may be behind.
func (j *Journal) noteSizeLocked() {
	if j.origin == 0 {
		return // the journal accepts no commands yet
	}

	f, err := os.OpenFile(sizeNoteName(j.path), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return
	}
	fmt.Fprintf(f, sizeNoteFormat, j.origin, j.expired, j.synced)
	_ = f.Close() // see above
}

// resetSizeNoteLocked must be called before the journal is replaced with a shorter one. It keeps
// the note's file, for which a full disk would have no room afterward.
func (j *Journal) resetSizeNoteLocked() error {
	f, err := os.OpenFile(sizeNoteName(j.path), os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	const noSize = 0
	_, writeErr := fmt.Fprintf(f, sizeNoteFormat, j.origin, j.expired, noSize)
	return errors.Join(writeErr, f.Sync(), f.Close())
}

// notedSize returns the size in a note, or 0 if the note is damaged or describes another file.
func (j *Journal) notedSize(note []byte) int {
	var origin, expired int64
	var size int
	if _, err := fmt.Sscanf(string(note), sizeNoteFormat, &origin, &expired, &size); err != nil {
		return 0
	}
	if origin != j.origin || expired != j.expired {
		return 0
	}
	return size
}

// Check returns an error of kind Corrupt if the journal at path is damaged or has lost durable
// records. It changes nothing, and the journal may be open.
func Check(path string) error {
	// Read the note first, because an open journal keeps growing.
	note, _ := os.ReadFile(sizeNoteName(path)) // the note is optional
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if hasLaterVersion(content) {
		return fleet.Errorf(fleet.Invalid, "a later release of fleet wrote it").WithHint("run that release")
	}

	j := &Journal{entries: map[Key]*Entry{}}
	good, err := j.replay(content)
	if err != nil {
		return err
	}
	if durable := j.notedSize(note); good < durable {
		return errCorrupt("only %d of its %d bytes are left", good, durable)
	}
	return nil
}

func hasLaterVersion(content []byte) bool {
	var version int
	_, err := fmt.Fscanf(bytes.NewReader(content), "fleet journal v%d\n", &version)
	return err == nil && version > 1
}

// MoveAway renames a damaged journal, unless an agent has it open. Open then starts a new one, which
// refuses all earlier commands.
func MoveAway(path, to string) error {
	const create = false
	f, err := openFile(path, create)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // nothing was written

	if err := lock(f); err != nil {
		return fleet.Errorf(fleet.Conflict, "the agent is using it (%w)", err)
	}
	renameErr := rename(path, to)
	return errors.Join(renameErr, unlock(f))
}
