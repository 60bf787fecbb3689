package journal

// This file creates, opens and closes the journal's file. A new file is written under a temporary
// name and then renamed, so a crash cannot leave half of one. An open journal is locked against other
// agent processes.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// Create creates the journal of a newly enrolled host. origin is the fleet time of enrollment;
// no command for the host can be older.
func Create(path string, origin int64) error {
	if origin <= 0 {
		return fmt.Errorf("journal: invalid start time %d", origin)
	}
	f, err := createFile(path, encode(record{Kind: kindMarks, Origin: origin}), keepExisting)
	if err != nil {
		return fmt.Errorf("journal: %w", err)
	}
	return errors.Join(private.SyncDir(filepath.Dir(path)), unlock(f), f.Close())
}

// Open opens and replays a journal. A missing file means that the journal was lost: Open
// creates a new one, which refuses all commands until Begin sets its start time. Corruption is
// an error of kind Corrupt.
func Open(path string) (*Journal, error) { return OpenHooked(path, Hooks{}) }

// OpenHooked is like Open, with test hooks.
func OpenHooked(path string, hooks Hooks) (*Journal, error) {
	if hooks.Sync == nil {
		hooks.Sync = (*os.File).Sync
	}
	j, err := open(path, hooks)
	if err != nil {
		return nil, fmt.Errorf("journal %s: %w", path, err)
	}
	return j, nil
}

func open(path string, hooks Hooks) (*Journal, error) {
	// A crash in createFile may have left its temporary file behind.
	if err := os.Remove(tempPath(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	f, err := openFile(path, false)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = createFile(path, encode(record{Kind: kindMarks}), keepExisting)
	}
	if err != nil {
		return nil, err
	}

	// An earlier process may have crashed before it made the file's name durable.
	if err := private.SyncDirWith(filepath.Dir(path), hooks.Sync); err != nil {
		return nil, errors.Join(err, f.Close())
	}

	j := &Journal{path: path, hooks: hooks, f: f, entries: map[Key]*Entry{}}
	if err := j.load(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return j, nil
}

// load locks and replays the open file, and truncates a torn tail. j is not shared yet.
func (j *Journal) load() error {
	if err := lock(j.f); err != nil {
		return fleet.Errorf(fleet.Conflict, "in use by another agent on this data directory (%w)", err)
	}

	b, err := os.ReadFile(j.path)
	if err != nil {
		return err
	}
	good, err := j.replay(b)
	if err != nil {
		return err
	}
	if good < len(b) {
		if err := j.f.Truncate(int64(good)); err != nil {
			return fmt.Errorf("truncate an incomplete record: %w", err)
		}
	}

	// The replayed data may be only in the page cache. Make it durable before acting on it.
	if err := j.hooks.Sync(j.f); err != nil {
		return err
	}
	j.size = int64(good)
	j.synced = j.size
	j.noteSizeLocked()

	// Record that the whole file is durable, so that later corruption is not mistaken for a torn write.
	err = j.appendLocked(record{Kind: kindMarks, Origin: j.origin, Expired: j.expired})
	if fleet.KindOf(err) == fleet.Unavailable {
		return nil // the disk is full; start anyway so that the host can report it
	}
	return err
}

// Close closes the file.
func (j *Journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.f == nil {
		return nil
	}

	err := errors.Join(unlock(j.f), j.f.Close())
	j.f = nil
	if j.failed == nil {
		j.failed = fs.ErrClosed
	}
	return err
}

func tempPath(path string) string { return path + ".new" }

// Values for the replace argument of createFile.
const (
	keepExisting    = false
	replaceExisting = true
)

// createFile atomically writes a journal's header and frames, and returns the file open and
// locked. It replaces an existing file only if replace is set. The caller must sync the
// directory to make the name durable.
func createFile(path string, frames []byte, replace bool) (_ *os.File, err error) {
	tmp := tempPath(path)
	f, err := openFile(tmp, true)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
			_ = os.Remove(tmp) // best effort; return the original error
		}
	}()

	if err := lock(f); err != nil {
		return nil, err
	}
	if _, err := f.Write(append([]byte(header), frames...)); err != nil {
		return nil, err
	}
	if err := f.Sync(); err != nil {
		return nil, err
	}

	if _, err := os.Lstat(path); err == nil && !replace {
		return nil, fmt.Errorf("%s: %w", path, fs.ErrExist)
	}
	if err := rename(tmp, path); err != nil {
		return nil, err
	}
	return f, nil
}
