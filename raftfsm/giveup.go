package raftfsm

// This file ends a command on offline hosts before their deadlines: on those that its sender knows to be
// offline, and on those that the leader gives up on; see fleet.OnOffline.
//
// The other voters cannot verify that a host is offline. That gives the leader no new power, because
// it could as well withhold the command until it expires.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

var (
	errOnOfflineLevel    = fleet.Errorf(fleet.Conflict, "OnOffline requires release 0.6.0 on all voters")
	errOfflineHostsLevel = fleet.Errorf(fleet.Conflict, "OfflineInstanceIds requires release 0.7.0 on all voters")
)

// skipOffline ends the rows of a new command on the given hosts. The leader has not seen the command
// yet, so it never delivers it to them.
//
// Each row gets the state that waiting would have given it. So the status of the whole command, which
// notifications report, does not depend on whether the sender knew that a host was offline.
func (s *step) skipOffline(c *fleet.Command, hosts []string) {
	if len(hosts) == 0 {
		return
	}
	offline := map[fleet.NodeID]bool{}
	for _, id := range hosts {
		offline[fleet.NodeID(id)] = true
	}

	const noExitCode = -1
	final := fleet.DeliveryTimedOut
	if c.OnOffline != fleet.WaitForOffline {
		final = fleet.Undeliverable
	}
	s.moveRows(c, func(row fleet.Invocation) fleet.Invocation {
		if offline[c.Targets[row.Index]] {
			row.State, row.Code = final, noExitCode
			s.explain(&row, fleet.HostOffline, fleet.ReasonOffline)
		}
		return row
	})
}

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
