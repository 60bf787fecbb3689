//go:build unix

package devfleet

import "syscall"

// allowFiles tries to raise the open file limit to want, and returns the resulting limit.
func allowFiles(want uint64) (uint64, error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, err
	}
	if limit.Cur >= want {
		return limit.Cur, nil
	}
	raised := limit
	raised.Cur = min(want, limit.Max)
	if limit.Max < want && syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: want, Max: want}) == nil {
		return want, nil // root can raise the hard limit
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &raised); err != nil {
		return limit.Cur, nil // macOS allows less than its own hard limit
	}
	return raised.Cur, nil
}
