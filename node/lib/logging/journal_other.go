//go:build !linux

package logging

import "io"

// ToJournal returns false, because the systemd journal exists only on Linux.
func ToJournal(io.Writer, func(string) string) bool { return false }
