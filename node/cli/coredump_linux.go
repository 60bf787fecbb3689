package cli

import "golang.org/x/sys/unix"

// Disable core dumps, which would write keys and secrets from memory to disk. The goroutine
// stacks in the log are enough to debug a crash. Child processes are unaffected, because exec
// resets the flag.
func init() {
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // no kernel refuses this
}
