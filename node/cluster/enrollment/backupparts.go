package enrollment

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/raftfsm/state"
)

// hostFiles are enough to re-create a host on another machine.
var hostFiles = []string{"fleet.json", "trust.json", "gossip.keys", "keys/agent.key", "keys/agent.crt"}

// voterFiles are in the backups that were made below feature level 7. Without them, a restore
// creates new ones with the root key.
var voterFiles = []string{"keys/quorum.key", "keys/quorum.crt", "keys/issuer.key", "keys/issuer.crt"}

// hostPartPrefix is the prefix of their part names in a backup.
const hostPartPrefix = "host/"

// BackupParts returns a host's identity files, including private keys, by backup part name.
// The host must be a quorum member; other hosts simply enroll again after a reinstall.
func BackupParts(dataDir string, fleetID fleet.ID) (map[string][]byte, error) {
	d, f, err := OpenDir(dataDir)
	if err != nil {
		return nil, err
	}
	if f.Fleet != fleetID {
		return nil, fleet.Errorf(fleet.Conflict, "the host in %s belongs to a different fleet, %s", dataDir, f.Name)
	}

	for _, name := range voterFiles {
		_, err := os.Stat(d.File(name))
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fleet.Errorf(fleet.Conflict, "host %s is not a voter: it has no %s", f.NodeName, filepath.Base(name)).
				WithHint("run this on a voter; list them with: fleet quorum ls")
		}
		if err != nil {
			return nil, fmt.Errorf("read this host's files for the backup: %w", err)
		}
	}
	return d.HostParts()
}

// HostParts is like BackupParts, but does not check whose directory this is. It omits a voter's quorum
// key and issuing key: the voters often back up to one directory, and two quorum keys control the fleet.
func (d *Dir) HostParts() (map[string][]byte, error) {
	parts := map[string][]byte{}
	for _, name := range hostFiles {
		b, err := os.ReadFile(d.File(name))
		if err != nil {
			return nil, fmt.Errorf("read this host's files for the backup: %w", err)
		}
		parts[hostPartPrefix+name] = b
	}

	// The agent reads its files only at startup. If one was damaged since, good backups must not be
	// replaced with ones that cannot be restored.
	if err := d.checkHostParts(parts); err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "this host's files cannot be backed up: %w", err).
			WithHint("run fleet doctor on this host")
	}
	return parts, nil
}

// CheckBackupHost fails if a backup of store could not be restored with parts, which is from
// BackupParts, or empty.
func CheckBackupHost(parts map[string][]byte, store *state.Store) error {
	host, err := BackupHost(parts)
	if host == nil || err != nil {
		return err
	}
	if store.Node(host.Node) == nil {
		return fleet.Errorf(fleet.Conflict, "host %s is no longer in the fleet, so its keys cannot restore the backup", host.NodeName).
			WithHint("run this on a voter; list them with: fleet quorum ls")
	}
	return nil
}

// checkHostParts returns an error if one of hostFiles is damaged.
func (d *Dir) checkHostParts(parts map[string][]byte) error {
	info, err := BackupHost(parts)
	if err != nil {
		return err
	}
	_, trustErr := d.Trust(info.Root())
	_, gossipErr := d.GossipKeys()
	_, keyErr := d.LoadIdentity(Agent)
	return errors.Join(trustErr, gossipErr, keyErr)
}

// BackupHost returns the host whose keys are in a backup, or nil if there are none.
func BackupHost(parts map[string][]byte) (*Fleet, error) {
	b, ok := parts[hostPartPrefix+"fleet.json"]
	if !ok {
		return nil, nil
	}

	var f Fleet
	if err := wire.StrictJSON(b, &f); err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "host data in the backup: %w", err)
	}
	if f.Version != 1 {
		return nil, fleet.Errorf(fleet.Corrupt, "host data in the backup has version %d; this release supports version 1", f.Version)
	}

	root, err := identity.VerifyRoot(f.RootCertificate, f.Fleet)
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(f.RootKey, root[:]) {
		return nil, fleet.Errorf(fleet.Corrupt, "host data in the backup has a root key that does not match its fleet")
	}
	if _, err := fleet.ParseNodeID(string(f.Node)); err != nil {
		return nil, err
	}
	return &f, nil
}

// restoreHost creates a data directory for the host whose keys are in a backup, with a journal
// that starts at origin. Call markEnrolled once the directory is fully populated.
func restoreHost(path string, f *Fleet, parts map[string][]byte, origin int64) (d *Dir, finish func() error, err error) {
	for _, name := range hostFiles {
		if _, ok := parts[hostPartPrefix+name]; !ok {
			return nil, nil, fleet.Errorf(fleet.Corrupt, "the backup is missing %s for host %s", name, f.NodeName)
		}
	}

	d, err = createDir(path)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range slices.Concat(hostFiles, voterFiles) {
		if name == "fleet.json" {
			continue // finish writes it, along with FORMAT
		}
		content, included := parts[hostPartPrefix+name]
		if !included {
			continue
		}
		if err := d.write(name, content, 0o600); err != nil {
			return nil, nil, err
		}
	}
	if err := d.createJournal(origin); err != nil {
		return nil, nil, err
	}
	return d, func() error { return d.markEnrolled(f) }, nil
}
