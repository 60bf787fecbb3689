//go:build !linux

package process

// Only Linux can inspect processes that are not children of this one, and only it has keepers.

import "context"

// Identify returns the identity of the process that has a PID now.
func Identify(pid int) Identity { return identify(pid, "") }

// Alive returns false on this system.
func (Identity) Alive() bool { return false }

// Name returns "" on this system.
func (Identity) Name() string { return "" }

// Getenv returns "" on this system.
func (Identity) Getenv(string) string { return "" }

// KeepersBelow returns none on this system.
func KeepersBelow(string) []Identity { return nil }

// StopKeepers does nothing on this system.
func StopKeepers(context.Context, []Identity) error { return nil }
