//go:build planted_onemore

package raftfsm

import "fleet/node/fleet"

// concurrencySlots is deliberately off by one, for mutation testing.
func concurrencySlots(c *fleet.Command) int {
	concurrency, _ := c.Limits()
	return concurrency + 1
}
