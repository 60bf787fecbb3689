//go:build !planted_late

package runcmd

import "time"

// inTime reports whether the start deadline startBy has not passed.
func inTime(now time.Time, startBy int64) bool { return now.UnixNano() <= startBy }
