package raftfsm_test

import (
	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Package derive imports raftfsm, so only an external test file can import it.
func init() {
	raftfsm.DeriveNext = func(v state.View, execution, window string, wall, stamp int64, index uint64) (*entry.Derive, error) {
		offline := func(id fleet.NodeID) bool { return v.Node(id).Labels["rack"] == "2" }
		return derive.Next(v, derive.Input{Execution: execution, Window: window, Time: wall, Stamp: stamp, Index: index, Offline: offline})
	}
}
