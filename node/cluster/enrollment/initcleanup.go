package enrollment

// This file makes it safe to retry Init, which creates a fleet. An Init that fails removes its own
// files. After one that was killed, the next Init cleans up. It recognizes that case by a data
// directory that has the first log entry (GenesisFile) but not FORMAT, which is written last.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"fleet/node/identity"
	"fleet/node/lib/rmtree"
)

// A rollback lists the paths to remove if Init fails. It has only those that did not exist
// before. An existing agent key, for example, may belong to an interrupted enrollment.
type rollback struct {
	paths []string
}

// add lists a path that was just created.
func (r *rollback) add(path string) { r.paths = append(r.paths, path) }

// addIfMissing lists a path that is about to be created.
func (r *rollback) addIfMissing(path string) {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		r.add(path)
	}
}

// addDataDir lists everything that Init is about to create in a data directory.
func (r *rollback) addDataDir(path string) {
	r.addIfMissing(path)

	dir := &Dir{path: path}
	names := []string{
		"keys", "blob", "gossip.keys", "trust.json", "peers.json", "fleet.json", "FORMAT", "journal", GenesisFile, MachineFile,
	}
	for _, name := range names {
		r.addIfMissing(dir.File(name))
	}
	for _, name := range []string{Agent, Quorum, Issuer} {
		r.addIfMissing(dir.File("keys/" + name + ".key"))
		r.addIfMissing(dir.File("keys/" + name + ".crt"))
	}
}

// undo removes the paths, newest first. It returns err, joined with any errors from that.
func (r *rollback) undo(err error) error {
	for _, path := range slices.Backward(r.paths) {
		err = errors.Join(err, rmtree.All(path))
	}
	return err
}

// removeUnfinishedInit removes the root key and credential left by an interrupted Init. That is
// safe because the fleet never had a member.
func removeUnfinishedInit(o *InitOptions) error {
	dir := &Dir{path: o.DataDir}
	if _, err := os.Lstat(dir.File("FORMAT")); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if _, err := os.Lstat(dir.File(GenesisFile)); err != nil {
		return nil // a join or restore was interrupted, or the host has run: the fleet exists
	}

	key, err := identity.ReadRootKeyFile(o.RootKeyPath)
	if err != nil {
		return nil // missing, or not a root key file
	}
	root, err := identity.VerifyRoot(key.Certificate, key.Fleet)
	if err != nil {
		return nil
	}
	if _, err := dir.Trust(root); err != nil {
		return nil // the key belongs to another fleet
	}

	if c, err := identity.LoadCredential(o.CredentialPath); err == nil && c.Fleet == key.Fleet {
		if err := os.Remove(o.CredentialPath); err != nil {
			return fmt.Errorf("remove the credential left by an interrupted init: %w", err)
		}
	}
	if err := os.Remove(o.RootKeyPath); err != nil {
		return fmt.Errorf("remove the root key left by an interrupted init: %w", err)
	}
	return nil
}
