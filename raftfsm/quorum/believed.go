//go:build !planted_ignoreio

package quorum

// storeResult returns a store's error unchanged. Mutation tests replace it.
func believed(err error) error { return err }
