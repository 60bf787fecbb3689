//go:build !planted_clock

package raftfsm

// stampOf returns the proposer's timestamp unchanged, so all replicas use the same time.
// Mutation tests replace it.
func stampOf(stamp int64) int64 { return stamp }
