//go:build !planted_nowaitdelay

package process

import "time"

// patienceOf returns how long descendants may keep a child's output open after it exits.
func patienceOf(spec Spec) time.Duration { return spec.Drain }
