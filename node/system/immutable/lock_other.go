//go:build !linux && !darwin

package immutable

func lockOf(string) (_ lock, locked bool) { return lock{}, false }
