package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// extend returns the entry that extends a command's delivery deadline now.
func (w *world) extend(id fleet.CommandID) *entry.Mint {
	c := w.fsm.Store().Command(id)
	return &entry.Mint{Stamp: w.now, Command: id, Attempt: 1, N: c.Mint.N + 1, NotBefore: w.now, Extend: true}
}

// An extension gives a command its delivery timeout again, up to 300 seconds after it was sent.
func TestExtensionLimits(t *testing.T) {
	const refused = 0
	for _, tc := range []struct {
		name              string
		timeout, at, want int64 // in seconds after sending
	}{
		{name: "before the deadline", timeout: 60, at: 40, want: 100},
		{name: "after the deadline", timeout: 60, at: 200, want: 260},
		{name: "close to the limit", timeout: 60, at: 270, want: 300},
		{name: "at the limit", timeout: 120, at: 300, want: refused},
		{name: "it would shorten the time", timeout: 120, at: 10, want: refused},
		{name: "a short timeout", timeout: 59, at: 40, want: refused},
		{name: "a long timeout", timeout: 3600, at: 3590, want: refused},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWorld(t)
			w.level()
			w.must(w.send(1, func(r *entry.SendCommandV1) { r.TimeoutSeconds = tc.timeout }))
			sent := w.command(1)

			w.now = sent.Created + tc.at*second
			if tc.want == refused {
				w.refused(w.extend(sent.ID), fleet.Conflict)
				return
			}

			c := w.must(w.extend(sent.ID)).(*fleet.Command)
			if want := sent.Created + tc.want*second; c.ReachBy() != want || c.NotAfter != want {
				t.Errorf("got the deadlines %d and %d, want %d", c.ReachBy(), c.NotAfter, want)
			}
			if c.OnlineBy() != sent.OnlineBy() || c.Expires-c.NotAfter != sent.Expires-sent.NotAfter {
				t.Errorf("the time to connect or to finish has changed: %+v", c)
			}
		})
	}
}

// The ticket of a rate-controlled command is valid until the start deadline in any case.
func TestExtensionLimitUnderRateControl(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.hosts(3)
	sent := w.must(w.rateControlled(1, "1", "0")).(*fleet.Command)

	w.now = sent.NotAfter - 10*second
	if w.now < sent.Created+int64(extendWithin) {
		t.Fatal("the start deadline is too early for this test")
	}
	c := w.must(w.extend(sent.ID)).(*fleet.Command)
	if c.ReachBy() != sent.NotAfter || c.NotAfter != sent.NotAfter {
		t.Errorf("got the deadlines %d and %d, want %d", c.ReachBy(), c.NotAfter, sent.NotAfter)
	}
	_, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)

	w.now += second
	w.refused(w.extend(sent.ID), fleet.Conflict)
}

// The operator has been told that the expired target will not start.
func TestNoExtensionAfterATargetExpired(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.hosts(2)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	w.must(w.reportState(1, fleet.InProgress, 0))

	w.now += 121 * second
	w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})
	w.refused(w.extend(c.ID), fleet.Conflict)
}

func TestExtensionsNeedTheirLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7 - 1})
	w.hosts(2)
	c := w.must(w.rateControlled(1, "1", "0")).(*fleet.Command)
	w.must(w.stage(1, 0))
	w.must(w.release(1, 0))

	w.now += 121 * second
	renewal := w.release(1, 0)
	renewal.Renew = true
	w.refused(renewal, fleet.Conflict)
	w.refused(w.extend(c.ID), fleet.Conflict)
	w.refused(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1, NotAttempted: []uint32{1}}, fleet.Conflict)
}

func TestRenewalTakesNoSlot(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.hosts(3)
	c := w.must(w.rateControlled(1, "2", "0")).(*fleet.Command)
	w.must(w.stage(1, 0, 1, 2))
	w.must(w.release(1, 0, 1))
	w.must(w.reportState(1, fleet.InProgress, 0))

	w.now += 90 * second
	renewal := w.release(1, 0, 1, 2)
	renewal.Renew = true
	w.must(renewal)

	w.wantStates("renewed", 1, fleet.InProgress, fleet.Released, fleet.Staged)
	if rows := w.fsm.Store().Invocations(c.ID); rows[0].Released == w.now || rows[1].Released != w.now {
		t.Errorf("got %+v, want only the second target to be renewed", rows)
	}
}

// windowCommand starts a window that has 100 seconds until its cutoff, and returns its command.
func (w *world) windowCommand() *fleet.Command {
	w.level()
	w.must(w.window("nightly", nil))
	w.must(w.startRun("nightly"))

	run := w.fsm.Store().Executions()[0]
	w.now += (30*60 - 100) * second
	w.must(w.derived(run.ID, ""))
	return w.fsm.Store().OpenCommands()[0]
}

// The command of a window's run is extended only while that run may still start work.
func TestExtensionWithinARun(t *testing.T) {
	t.Run("it ends at the cutoff", func(t *testing.T) {
		w := newWorld(t)
		sent := w.windowCommand()
		w.now += 70 * second
		c := w.must(w.extend(sent.ID)).(*fleet.Command)
		if cutoff := w.fsm.Store().Execution(c.Execution).StartBy; c.NotAfter != cutoff {
			t.Errorf("the start deadline is %d, want the cutoff %d", c.NotAfter, cutoff)
		}

		w.now += 10 * second
		w.refused(w.extend(c.ID), fleet.Conflict)

		// A snapshot with the finished run is valid.
		w.endSteps(c.Execution)
		w.must(w.derived(c.Execution, ""))
		mustRoundTrip(t, w.fsm)
	})

	t.Run("a stopped run gets none", func(t *testing.T) {
		w := newWorld(t)
		c := w.windowCommand()
		w.must(w.stopRun(c.Execution))
		w.now += 40 * second
		w.refused(w.extend(c.ID), fleet.Conflict)
	})
}

func TestExtendedSnapshots(t *testing.T) {
	w := newWorld(t)
	w.level()
	c := w.must(w.send(1, nil)).(*fleet.Command)
	w.now += 270 * second
	w.must(w.extend(c.ID))
	w.must(w.cancel(1))

	snapshot := snapshotOf(t, w.fsm)
	_, err := restore(snapshot)
	testcheck.NoError(t, err)

	pastLimit := edit(t, tableCommands, func(row *fleet.Command) bool {
		extendDelivery(row, row.ExtendedTo+1)
		return true
	})
	if _, err := restore(rewrite(t, snapshot, pastLimit)); err == nil {
		t.Error("a snapshot extended the deadline past its limit")
	}
}
