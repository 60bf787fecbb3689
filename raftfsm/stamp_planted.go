//go:build planted_clock

package raftfsm

import "time"

// stampOf deliberately uses the local clock, so that replicas diverge in mutation tests.
func stampOf(stamp int64) int64 { return max(stamp, time.Now().UnixNano()) }
