//go:build !linux && !darwin

package quorum

// checkClosed is a no-op on this platform; bbolt detects that another process has the store open.
func checkClosed(string) error { return nil }
