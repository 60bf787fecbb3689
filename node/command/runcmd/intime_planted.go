//go:build planted_late

package runcmd

import "time"

// Mutation test: a queued command starts even after its deadline.
func inTime(time.Time, int64) bool { return true }
