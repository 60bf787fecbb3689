package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

func (w *world) sendOnOffline(n int, value fleet.OnOffline) *entry.SendCommand {
	return w.send(n, func(r *entry.SendCommandV1) { r.OnOffline, r.MaxConcurrency, r.MaxErrors = value, "100%", "100%" })
}

// giveUp returns the entry in which the leader gives up on targets of command n.
func (w *world) giveUp(n int, indexes ...uint32) *entry.Expire {
	return &entry.Expire{Stamp: w.now, Command: fleet.CommandID(uuid(n)), Attempt: 1, Offline: indexes}
}

// Whatever the leader proposes, a row ends early only if its host cannot start afterwards.
func TestGivingUp(t *testing.T) {
	for value, want := range map[fleet.OnOffline]struct{ atOnce, afterStartDeadline []fleet.InvocationState }{
		fleet.SkipOffline:    {[]fleet.InvocationState{und, und, over, rl, ip}, []fleet.InvocationState{und, und, over, rl, ip}},
		fleet.AbandonOffline: {[]fleet.InvocationState{und, und, over, rl, dt}, []fleet.InvocationState{und, und, over, dt, dt}},
	} {
		t.Run(string(value), func(t *testing.T) {
			w := newWorld(t)
			w.level()
			w.hosts(5)
			c := w.must(w.sendOnOffline(1, value)).(*fleet.Command)
			w.must(w.stage(1, 1, 2, 3, 4))
			w.must(w.cancel(1, c.Targets[2]))
			w.must(w.release(1, 3, 4))
			w.must(w.reportState(1, ip, 4))
			w.wantStates("before", 1, pd, st, cp, rl, ip)

			w.must(w.giveUp(1, 0, 1, 2, 3, 4))
			w.wantStates("at once", 1, want.atOnce...)
			w.refused(w.release(1, 1), fleet.Conflict)

			w.now = c.StartBy(w.fsm.Store().Invocation(c.ID, 3).Released) + int64(entry.Skew)
			w.must(w.giveUp(1, 3))
			w.wantStates("while a slow clock allows a start", 1, want.atOnce...)

			w.now += second
			w.must(w.giveUp(1, 3, 4))
			w.wantStates("after the start deadline", 1, want.afterStartDeadline...)
		})
	}
}

func TestGivingUpIsRefused(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8 - 1})
	w.refused(w.sendOnOffline(1, fleet.SkipOffline), fleet.Conflict)

	w.level()
	w.refused(w.sendOnOffline(2, "Ignore"), fleet.Invalid)
	w.must(w.sendOnOffline(3, fleet.WaitForOffline))
	w.refused(w.giveUp(3, 0), fleet.Conflict)
	w.must(w.sendOnOffline(4, fleet.SkipOffline))
	w.refused(w.giveUp(4, 100), fleet.Invalid)
}

// The hosts that a request names as offline end at once, and are no errors for rate control.
func TestSkippingOfflineHosts(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8})
	w.hosts(3)
	hosts := w.must(w.send(1, nil)).(*fleet.Command).Targets
	skipping := func(n int, onOffline fleet.OnOffline, offline ...fleet.NodeID) *entry.SendCommand {
		return w.send(n, func(r *entry.SendCommandV1) {
			r.MaxConcurrency, r.MaxErrors, r.OnOffline = "1", "0", onOffline
			for _, id := range offline {
				r.OfflineInstanceIds = append(r.OfflineInstanceIds, string(id))
			}
		})
	}
	w.refused(skipping(2, fleet.WaitForOffline, hosts[0]), fleet.Conflict)

	w.level()
	w.refused(skipping(3, fleet.WaitForOffline, "web1"), fleet.Invalid)

	const notATarget = "mi-0123456789abcdef0"
	w.must(skipping(4, fleet.WaitForOffline, hosts[0], notATarget))
	w.must(w.stage(4, 1, 2))
	w.must(w.release(4, 1))
	w.wantStates("a command", 4, dt, rl, st)

	w.must(skipping(5, fleet.AbandonOffline, hosts[2]))
	w.wantStates("a scan", 5, pd, pd, und)

	if c := w.must(skipping(6, fleet.WaitForOffline, hosts...)).(*fleet.Command); c.Open() {
		t.Error("a command whose hosts are all offline has not ended")
	}
}
