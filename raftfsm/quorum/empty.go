//go:build !planted_emptystore

package quorum

// emptyIsNew reports whether to treat an empty raft.db as a new store, as bbolt does. It is
// always false, because acknowledged entries would be silently lost.
func emptyIsNew(string) bool { return false }
