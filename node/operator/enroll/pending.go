package enroll

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
)

const (
	pendingVersion = 1
	maxPendingSize = 4 << 10
)

// A pendingFleet records that the creation of a fleet has begun, and on which host.
//
// A root key must create a fleet only once, or two fleets would share an ID. But after an
// interruption, this machine cannot tell whether the first voter received its charter. So the
// record is written before the root key file, and removed once the fleet responds. While it
// exists, the key signs a charter only for the recorded host, which accepts only one. Without it,
// an existing key never signs one.
type pendingFleet struct {
	Version int          `json:"version"`
	Fleet   fleet.ID     `json:"fleet"`
	Node    fleet.NodeID `json:"node"`
	Host    string       `json:"host"` // for messages
}

// readPending returns nil if there is no record.
func readPending(path string) (*pendingFleet, error) {
	content, err := bounded.ReadFile(path, maxPendingSize)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var pending pendingFleet
	if err := json.Unmarshal(content, &pending); err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "%s: %w", path, err)
	}
	if pending.Version != pendingVersion {
		return nil, fleet.Errorf(fleet.Corrupt, "%s has the unknown version %d", path, pending.Version)
	}
	return &pending, nil
}

func (p pendingFleet) write(path string) error {
	p.Version = pendingVersion
	return writePending(path, p)
}

// writePending saves the record of an unfinished run in the credential directory, which may not exist yet.
func writePending(path string, record any) error {
	content, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return private.Replace(path, content, 0o600)
}
