package node

import (
	"cmp"

	"fleet/raftfsm/entry"
)

// level returns the highest feature level that this host is sure to support. While an upgrade
// can still be rolled back, that is the committed level, because the previous binary could not
// read newer log entries.
func (sys *system) level() uint32 {
	level := cmp.Or(sys.cfg.Level, entry.MaxLevel)
	if !sys.self.UpgradeUnconfirmed() {
		return level
	}
	if m := sys.raftMember(); m != nil {
		return min(level, m.Store().Features())
	}
	return entry.BaseLevel
}
