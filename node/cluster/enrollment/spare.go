package enrollment

// A host cannot reach its fleet without its identity files, so it keeps a spare copy of each.
//
// A spare must never take the host back to an older trust.json. It is therefore updated, or else
// removed, before a write of the original returns, and the host acts on a file only after that. If a
// crash comes in between, the agent updates the spare when it starts.

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"fleet/node/lib/private"
)

// spareDir is below keys, so that anything that deletes or excludes the keys also covers their
// copies. It exists once the agent has started: an unfinished enrollment has no spares.
const spareDir = "keys/spare"

var sparedFiles = []string{
	"FORMAT", "fleet.json", "trust.json", "peers.json",
	"keys/agent.key", "keys/agent.crt",
	"keys/quorum.key", "keys/quorum.crt",
	"keys/issuer.key", "keys/issuer.crt",
}

func hasSpare(name string) bool { return slices.Contains(sparedFiles, name) }

// spare returns the path of a file's spare.
func (d *Dir) spare(name string) string { return d.File(spareDir + "/" + path.Base(name)) }

// updateSpares copies files to their spares. It removes a spare that it cannot update, for example
// because the original was deleted or the disk is full.
func (d *Dir) updateSpares(names ...string) error {
	for _, name := range names {
		if !hasSpare(name) {
			continue
		}
		if err := d.copyToSpare(name); err == nil {
			continue
		}
		d.sparesComplete.Store(false)
		if err := d.removeSpare(name); err != nil {
			return err
		}
	}
	return nil
}

// ReplenishSpares creates the spares that did not fit on the disk earlier. It leaves existing ones
// alone, because their originals may have been damaged since the agent checked them.
func (d *Dir) ReplenishSpares() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.sparesComplete.Load() {
		return nil
	}
	if err := os.Mkdir(d.File(spareDir), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	for _, name := range sparedFiles {
		if _, err := os.Lstat(d.spare(name)); err == nil || !d.exists(name) {
			continue
		}
		if err := d.copyToSpare(name); err != nil {
			return err
		}
	}
	d.sparesComplete.Store(true)
	return nil
}

func (d *Dir) copyToSpare(name string) error {
	info, err := os.Stat(d.File(name))
	if err != nil {
		return err
	}
	content, err := os.ReadFile(d.File(name))
	if err != nil {
		return err
	}

	if held, err := os.ReadFile(d.spare(name)); err == nil && bytes.Equal(held, content) {
		return nil
	}
	return private.Replace(d.spare(name), content, info.Mode().Perm())
}

func (d *Dir) removeSpare(name string) error {
	err := os.Remove(d.spare(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return private.SyncDir(d.File(spareDir))
}

// useSpare replaces a damaged file with its spare. A rename also works on a full disk.
func (d *Dir) useSpare(name string) error {
	if err := d.setAside(name); err != nil {
		return err
	}
	if err := os.Rename(d.spare(name), d.File(name)); err != nil {
		return err
	}
	if err := private.SyncDir(filepath.Dir(d.File(name))); err != nil {
		return err
	}
	return d.updateSpares(name)
}
