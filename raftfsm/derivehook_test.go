package raftfsm_test

import (
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Package derive imports raftfsm, so only an external test file can import it.
func init() {
	raftfsm.DeriveRollout = func(v state.View, name string, stamp int64, index uint64) (*entry.Derive, error) {
		return engine.Next(v, engine.Input{Association: name, Time: stamp, Stamp: stamp, Index: index, Offline: func(fleet.NodeID) bool { return false }})
	}
	raftfsm.ListOf = func(v state.View, host fleet.NodeID) *association.List {
		list, _ := engine.NewCatalog(v, nil).List(v, v.Node(host))
		return list
	}
	raftfsm.DeriveNext = func(v state.View, execution, window string, wall, stamp int64, index uint64) (*entry.Derive, error) {
		offline := func(id fleet.NodeID) bool { return v.Node(id).Labels["rack"] == "2" }
		return engine.Next(v, engine.Input{Execution: execution, Window: window, Time: wall, Stamp: stamp, Index: index, Offline: offline})
	}
}
