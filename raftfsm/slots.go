//go:build !planted_onemore

package raftfsm

import "fleet/node/fleet"

// concurrencySlots returns how many targets may run a command at once.
func concurrencySlots(c *fleet.Command) int {
	concurrency, _ := c.Limits()
	return concurrency
}
