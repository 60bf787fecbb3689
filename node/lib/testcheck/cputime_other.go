//go:build !linux

package testcheck

import "time"

// CPUTime returns the time that f takes, which is an upper bound of its goroutine's processor time.
func CPUTime(f func()) time.Duration {
	began := time.Now()
	f()
	return time.Since(began)
}
