package raftfsm

// This file ends a command on hosts that went offline, before their deadlines; see fleet.OnOffline.
//
// The other voters cannot verify that a host is offline. That gives the leader no new power, because
// it could as well withhold the command until it expires.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

var errOnOfflineLevel = fleet.Errorf(fleet.Conflict, "OnOffline requires release 0.6.0 on all voters")

// giveUpOn ends the rows of the given targets, in ascending order. It skips those that have been
// released or have ended since the leader proposed it.
func (s *step) giveUpOn(c *fleet.Command, targets []uint32) (any, error) {
	switch last := targets[len(targets)-1]; {
	case c.OnOffline == fleet.WaitForOffline:
		return nil, fleet.Errorf(fleet.Conflict, "command %s waits for offline hosts", c.ID)
	case uint64(last) >= uint64(len(c.Targets)):
		return nil, fleet.Errorf(fleet.Invalid, "command %s has %d targets, so index %d is out of range", c.ID, len(c.Targets), last)
	case !c.Open():
		return c, nil
	}

	changed := s.beginCommandChange(c)
	for _, indexes := range groupByShard(targets) {
		shard := indexes[0] / fleet.ShardSize
		rows := slices.Clone(s.Shard(c.ID, shard))
		for _, index := range indexes {
			if row := &rows[index%fleet.ShardSize]; c.MayGiveUp(row, s.stamp-int64(entry.Skew)) {
				changed.move(row, s.givenUp(row))
			}
		}
		changed.put(shard, rows)
	}
	return changed.finish(), nil
}

// givenUp returns the final row of a host that went offline.
func (s *step) givenUp(row *fleet.Invocation) fleet.Invocation {
	const noExitCode = -1
	end := fleet.Invocation{Index: row.Index, Code: noExitCode, Started: row.Started}
	switch {
	case row.Released != 0:
		end.State = fleet.DeliveryTimedOut
		s.explain(&end, fleet.HostAbandoned, fleet.ReasonAbandoned)
	case row.State == fleet.CancelPending:
		end.State, end.Reason = fleet.Cancelled, reasonCancelled
	default:
		end.State = fleet.Undeliverable
		s.explain(&end, fleet.HostOffline, fleet.ReasonOffline)
	}
	return end
}
