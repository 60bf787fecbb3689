//go:build !planted_ignoreio

package quorum

// storeResult returns a store's error unchanged. Mutation tests replace it.
func storeResult(err error) error { return err }
