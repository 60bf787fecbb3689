//go:build planted_emptystore

package quorum

import "os"

// emptyIsNew deliberately treats an empty raft.db as a new store, for mutation testing.
func emptyIsNew(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Size() == 0
}
