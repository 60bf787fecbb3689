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

	// Only root can raise the hard limit, so a failure here is expected.
	if limit.Max < want {
		both := syscall.Rlimit{Cur: want, Max: want}
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &both); err == nil {
			return want, nil
		}
	}

	// Any user can raise the soft limit up to the hard one.
	raised := limit
	raised.Cur = min(want, limit.Max)
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &raised); err != nil {
		// macOS allows less than its own hard limit. The old limit still applies.
		return limit.Cur, nil
	}
	return raised.Cur, nil
}
