package quorum

import (
	"path/filepath"

	"fleet/node/fleet"
)

// CheckStore verifies the structure of the store in dir, without changing it. Only Open also
// verifies each entry. The error kinds are those of Open, so Conflict means that the store is in use.
func CheckStore(dir string, self fleet.NodeID) error {
	if _, err := checkStoreID(dir, self); err != nil {
		return err
	}

	path := filepath.Join(dir, boltFile)
	if err := checkClosed(path); err != nil {
		return err
	}
	if err := checkBolt(path); err != nil {
		return errCorruptStore(dir, "%w", err)
	}
	return nil
}
