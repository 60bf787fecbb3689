package enrollment

// This file creates the data directory of a host that is about to enroll.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/command/journal"
	"fleet/node/lib/private"
)

// createDir creates a data directory. An existing one must not belong to a fleet member.
func createDir(path string) (*Dir, error) {
	if err := refuseEnrolled(path); err != nil {
		return nil, err
	}

	_, err := os.Lstat(path)
	fresh := errors.Is(err, fs.ErrNotExist)
	if !fresh { // another user may have created its contents
		if err := refuseInsecure(path); err != nil {
			return nil, err
		}
		if err := refuseCollisions(path); err != nil {
			return nil, err
		}
	}

	d := &Dir{path: path}
	if err := d.clearFormerMember(); err != nil {
		return nil, err
	}

	// Other users may traverse the directory, to reach the working directory of a command that
	// runs as them, but may not list it.
	if err := private.MakeTraversable(path); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	if err := private.Restrict(path); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	if err := refuseInsecure(path); err != nil { // another user may have created it since the first check
		return nil, err
	}

	for _, dir := range []string{"keys", "blob"} {
		if err := os.MkdirAll(filepath.Join(path, dir), 0o700); err != nil {
			return nil, fmt.Errorf("create data directory: %w", err)
		}
	}
	return d, nil
}

// markEnrolled writes FORMAT last. A directory without it is not enrolled, so an interrupted
// enrollment can be retried.
func (d *Dir) markEnrolled(f *Fleet) error {
	f.Version = 1
	if err := d.writeJSON("fleet.json", f, 0o600); err != nil {
		return err
	}
	return d.write("FORMAT", []byte(Format+"\n"), 0o600)
}

// createJournal creates the agent's journal, unless an earlier enrollment attempt did. It
// records origin as the journal's start time. A journal that the agent has to re-create later
// lacks this, and so rejects commands that may already have run.
func (d *Dir) createJournal(origin int64) error {
	path := d.File("journal")
	if _, err := os.Lstat(path); err == nil {
		return nil
	}
	return journal.Create(path, origin)
}
