package runcmd

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/command/journal"
	"fleet/node/lib/rmtree"
	"fleet/node/system/process"
)

// In the work directory (Config.Dir), a command can have these entries:
//
//	HASH                   the directory of its steps (dirName)
//	HASH.BOOT-ID           its progress, for resuming after an agent restart (progressDirName)
//	HASH.restart           its progress, for resuming after a reboot (restartName)
//	HASH.restart-yielding  a marker that it is still waiting for other work (yieldingName)
//
// For a run that the host started by itself, the names begin with localPrefix.

// dirHashBytes is the length of HASH before it is encoded as hexadecimal.
const dirHashBytes = 16

// dirName returns the name of a command's directory. It hashes the key so that untrusted input
// never becomes a path.
func dirName(k journal.Key) string {
	sum := sha256.Sum256([]byte(k.String()))
	if k.Attempt == localAttempt {
		return localPrefix + hex.EncodeToString(sum[:dirHashBytes])
	}
	return hex.EncodeToString(sum[:dirHashBytes])
}

// makeDir creates a command's directory, or opens the existing one when resuming. removeDirs
// removes it.
func (r *Runner) makeDir(k journal.Key, owner process.Account, resuming bool) (dir *os.Root, path string, err error) {
	name := dirName(k)
	if !resuming {
		r.removeDirs(k) // left over from a run that crashed
		if kept := r.progressDirName(k); kept != "" {
			if err := r.dir.Mkdir(kept, 0o700); err != nil {
				return nil, "", err
			}
		}
	}

	err = process.MakeDir(r.dir, name, owner)
	reused := resuming && errors.Is(err, fs.ErrExist)
	if err != nil && !reused {
		return nil, "", err
	}
	if dir, err = r.dir.OpenRoot(name); err != nil {
		return nil, "", fmt.Errorf("open command directory: %w", err)
	}
	return dir, filepath.Join(r.cfg.Dir, name), nil
}

// removeDirs removes a command's files from the work directory.
func (r *Runner) removeDirs(k journal.Key) {
	for _, name := range []string{dirName(k), r.progressDirName(k), restartName(k), yieldingName(k)} {
		if name == "" {
			continue
		}
		if err := rmtree.In(r.dir, name); err != nil {
			r.cfg.Logger.Warn("failed to remove command directory", "command", k.Command, "err", err)
		}
	}
}

// isCommandEntry reports whether a command created an entry. The work directory can predate fleet,
// and so contain files that must not be removed.
func isCommandEntry(e fs.DirEntry) bool {
	name, suffix, _ := strings.Cut(strings.TrimPrefix(e.Name(), localPrefix), ".")
	if _, err := hex.DecodeString(name); err != nil || len(name) != hex.EncodedLen(dirHashBytes) {
		return false // not from dirName
	}
	return e.IsDir() || strings.HasPrefix(suffix, "restart")
}

// sweep removes the directories that a crash left.
func (r *Runner) sweep() {
	entries, err := fs.ReadDir(r.dir.FS(), ".")
	if err != nil {
		r.cfg.Logger.Warn("failed to list old command directories", "err", err)
		return
	}

	kept := r.resumableDirs()
	for _, e := range entries {
		if !isCommandEntry(e) || strings.HasPrefix(e.Name(), localPrefix) || slices.Contains(kept, e.Name()) {
			continue // not ours, left to SweepLocal, or its command is still running
		}
		if err := rmtree.In(r.dir, e.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.cfg.Logger.Warn("failed to remove old command directory", "err", err)
		}
	}
}
