package node

import (
	"cmp"

	"fleet/raftfsm/entry"
)

// level is the newest feature level that this host can be counted on to know.
// While its program has yet to prove itself that is what is decided: the one
// before it, which may come back, could not read a log with more.
func (n *Node) level() uint32 {
	level := cmp.Or(n.cfg.Level, entry.MaxLevel)
	if !n.program.Proving.Load() {
		return level
	}
	if m := n.member.Load(); m != nil {
		return min(level, m.fsm.Store().Features())
	}
	return entry.BaseLevel
}
