package node

import (
	"cmp"

	"fleet/raftfsm/entry"
)

// level is the newest feature level that this host can be counted on to know.
// While its program has yet to prove itself that is what is decided: the one
// before it, which may come back, could not read a log with more.
func (sys *system) level() uint32 {
	level := cmp.Or(sys.cfg.Level, entry.MaxLevel)
	if !sys.program.Proving.Load() {
		return level
	}
	if m := sys.member.Load(); m != nil {
		return min(level, m.fsm.Store().Features())
	}
	return entry.BaseLevel
}
