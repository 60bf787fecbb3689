//go:build !linux

package service

import "time"

// monotonicNow has no use without systemd.
func monotonicNow() time.Duration { return 0 }
