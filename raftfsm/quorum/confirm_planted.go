//go:build planted_noverify

package quorum

// confirm deliberately skips leadership verification, for mutation testing.
func (q *Quorum) confirm() error { return nil }
