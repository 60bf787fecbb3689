package raftfsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// rateControlled returns command n for all hosts, with the given MaxConcurrency and MaxErrors.
func (w *world) rateControlled(n int, concurrency, errors string) *entry.SendCommand {
	w.tb.Helper()
	return w.send(n, func(r *entry.SendCommandV1) { r.MaxConcurrency, r.MaxErrors = concurrency, errors })
}

// stage returns an entry in which the given targets report that they have staged command n.
func (w *world) stage(n int, indexes ...uint32) *entry.Results {
	w.tb.Helper()
	return w.reportState(n, fleet.Staged, indexes...)
}

// reportState returns an entry in which the given targets report state s for command n.
func (w *world) reportState(n int, s fleet.InvocationState, indexes ...uint32) *entry.Results {
	w.tb.Helper()
	e := w.results(w.command(n))
	for _, i := range indexes {
		e.Rows = append(e.Rows, fleet.Invocation{Index: i, State: s, Code: -1})
	}
	return e
}

// release returns the entry that lets the given targets start command n.
func (w *world) release(n int, indexes ...uint32) *entry.Release {
	w.tb.Helper()
	return &entry.Release{Stamp: w.now, Command: fleet.CommandID(uuid(n)), Attempt: 1, Indexes: indexes}
}

// Short names of invocation states, so that the states of all targets fit on one line.
const (
	pd = fleet.Pending
	st = fleet.Staged
	rl = fleet.Released
	ip = fleet.InProgress
	cp = fleet.CancelPending
	ci = fleet.CancelInProgress

	ok   = fleet.Success
	no   = fleet.Failed
	tm   = fleet.Terminated
	und  = fleet.Undeliverable
	dt   = fleet.DeliveryTimedOut
	over = fleet.Cancelled
)

// wantStates checks the state of each target of command n, and that the replica survives a snapshot.
func (w *world) wantStates(when string, n int, want ...fleet.InvocationState) {
	w.tb.Helper()
	if got := w.states(n); !slices.Equal(got, want) {
		w.tb.Errorf("%s: rows %v, want %v", when, got, want)
	}
	if _, err := roundTrip(w.tb, w.fsm); err != nil {
		w.tb.Errorf("%s: %v", when, err)
	}
}

// With MaxConcurrency 2 and MaxErrors 1, only staged targets are released, at most two at a time. The
// second failure terminates the targets that are still waiting.
func TestRelease(t *testing.T) {
	w := newWorld(t)
	w.hosts(6)
	c := w.must(w.rateControlled(1, "2", "1")).(*fleet.Command)
	if c.MaxConcurrency != "2" || c.MaxErrors != "1" || !c.Staged() {
		t.Errorf("got %+v, want a staged command with MaxConcurrency 2 and MaxErrors 1", c)
	}

	w.refused(w.release(1, 0), fleet.Conflict) // no target has staged the command
	w.must(w.reportState(1, ip, 5))            // claims to have started without being released
	w.must(w.stage(1, 0, 1, 2, 3))
	w.wantStates("staged", 1, st, st, st, st, pd, pd)

	// A pending target, one that does not exist, three at once, another command and another attempt.
	w.refused(w.release(1, 4), fleet.Conflict)
	w.refused(w.release(1, 6), fleet.Invalid)
	w.refused(w.release(1, 0, 1, 2), fleet.Conflict) // a release is atomic
	w.refused(w.release(2, 0), fleet.NotFound)
	e := w.release(1, 0)
	e.Attempt = 2
	w.refused(e, fleet.Conflict)

	// Two targets take both slots.
	w.now += second
	w.must(w.release(1, 1, 3))
	w.wantStates("two are released", 1, st, rl, st, rl, pd, pd)
	if row := w.fsm.Store().Invocation(c.ID, 3); row.Released != w.now {
		t.Errorf("row %+v; want it released at %d", row, w.now)
	}
	w.refused(w.release(1, 0), fleet.Conflict)
	w.refused(w.release(1, 1), fleet.Conflict)
	w.must(w.stage(1, 1, 4)) // a new leader reports a released target as staged again
	w.must(w.reportState(1, ip, 0, 1))
	w.wantStates("one began", 1, st, ip, st, rl, st, pd)
	w.refused(w.release(1, 0), fleet.Conflict) // the slot is still held

	// A result frees a slot.
	w.must(w.reportState(1, ok, 3))
	if row := w.fsm.Store().Invocation(c.ID, 3); row.Released == 0 {
		t.Errorf("row %+v lost its release time", row)
	}

	w.must(w.release(1, 0))
	w.must(w.reportState(1, no, 0))
	w.must(w.release(1, 2))
	w.wantStates("one error is allowed", 1, no, ip, rl, ok, st, pd)

	w.must(w.reportState(1, no, 2))
	w.wantStates("a second error stops the command", 1, no, ip, no, ok, tm, tm)
	w.refused(w.release(1, 4), fleet.Conflict)
	w.must(w.reportState(1, ok, 1))
	w.wantStates("the running target finishes", 1, no, ok, no, ok, tm, tm)
	if row := w.fsm.Store().Invocation(c.ID, 4); !strings.Contains(row.Reason, "2 failed, more than MaxErrors 1") || row.Decided == 0 {
		t.Errorf("got the row %+v, want it terminated for 2 failures, more than MaxErrors 1", row)
	}
	if w.command(1).Open() {
		t.Error("the command is still open")
	}
	w.refused(w.release(1, 4), fleet.Conflict)

	// A command without rate control is neither staged nor released.
	w.must(w.send(2, nil))
	w.must(w.stage(2, 0))
	w.wantStates("one without limits", 2, pd, pd, pd, pd, pd, pd)
	w.refused(w.release(2, 0), fleet.Conflict)
}

// The entry that exceeds MaxErrors terminates the remaining targets in all shards. Results
// that are not errors do not count.
func TestErrorsStop(t *testing.T) {
	w := newWorld(t)
	w.quick = true
	w.hosts(300)
	w.must(w.rateControlled(1, "10", "0%"))
	w.must(w.stage(1, 0, 1, 2))
	w.must(w.stage(1, 298, 299))
	w.must(w.release(1, 0, 1, 299))

	w.must(w.reportState(1, und, 2))
	w.must(w.reportState(1, fleet.InvalidPlatform, 3))
	w.must(w.reportState(1, dt, 0))
	if c := w.command(1); c.Count(tm) != 0 || c.Count(pd, st) != 295 {
		t.Errorf("got the counts %v, want 295 targets waiting and none terminated", c.Counts)
	}

	w.must(w.cancel(1, w.command(1).Targets[4]))
	w.must(w.reportState(1, fleet.Interrupted, 299))
	c := w.command(1)
	wantSame(t, "terminated targets", c.Count(tm), 294)
	wantSame(t, "waiting targets", c.Count(pd, st), 0)
	wantSame(t, "released targets", c.Count(rl), 1)
	wantSame(t, "targets being cancelled", c.Count(cp), 1)
	wantSame(t, "the command is open", c.Open(), true)
}

// A cancel treats a released target as running, because it may have started. No other target is released after it.
func TestCancelStaged(t *testing.T) {
	w := newWorld(t)
	w.hosts(5)
	c := w.must(w.rateControlled(1, "3", "100%")).(*fleet.Command)
	w.must(w.stage(1, 0, 1, 2, 3))
	w.must(w.release(1, 0, 1))
	w.must(w.reportState(1, ip, 0))

	w.must(w.cancel(1))
	w.wantStates("cancelled", 1, ci, ci, cp, cp, cp)

	w.must(w.reportState(1, ip, 1, 2))
	w.must(w.stage(1, 4))
	w.wantStates("late reports change nothing", 1, ci, ci, cp, cp, cp)
	w.refused(w.release(1, 2), fleet.Conflict)

	w.must(w.reportState(1, over, 0, 2))
	w.now = c.ReachBy() + int64(entry.Skew) + 1
	w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})
	w.wantStates("unreleased targets are cancelled at the delivery deadline", 1, over, ci, over, over, over)

	w.now = c.OverBy(w.fsm.Store().Invocation(c.ID, 1).Released) + int64(entry.Skew) + 1
	w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})
	w.wantStates("the released target times out", 1, over, dt, over, over, over)
}

// A rate-controlled command has the normal delivery deadline but a much later start deadline.
// A released host that stops responding loses its slot.
func TestRateControlDeadlines(t *testing.T) {
	w := newWorld(t)
	w.hosts(5)
	c := w.must(w.rateControlled(1, "1", "100%")).(*fleet.Command)
	expire := func(at int64) {
		w.now = at
		w.must(&entry.Expire{Stamp: at, Command: c.ID, Attempt: 1})
	}

	// The request allows 60 seconds for delivery and 100 for execution, and the grace period is 120.
	const slot = (60 + 100 + 120) * second
	const turn = slot + 60*second
	wantSame(t, "time to start", c.NotAfter-c.Created, 60*second+6*turn)
	wantSame(t, "time for delivery", c.ReachBy()-c.Created, 60*second)
	wantSame(t, "time from the last start to expiry", c.Expires-c.NotAfter, 220*second)

	// Targets that have not staged the command time out at the delivery deadline.
	skew := int64(entry.Skew)
	w.must(w.stage(1, 0, 1, 2))
	w.now += 30 * second
	w.must(w.release(1, 1))
	expire(c.ReachBy() + skew)
	w.wantStates("at the last moment", 1, st, rl, st, pd, pd)
	expire(c.ReachBy() + skew + 1)
	w.wantStates("not reached in time", 1, st, rl, st, dt, dt)

	// The released target never answers, and holds the only slot until its time is up.
	gone := c.Created + 30*second + slot + skew
	expire(gone)
	w.refused(w.release(1, 0), fleet.Conflict)
	expire(gone + 1)
	w.wantStates("the silent one", 1, st, dt, st, dt, dt)

	w.must(w.release(1, 0))
	w.must(w.reportState(1, ip, 0))
	expire(w.now + slot + skew + 1)
	w.wantStates("it began and fell silent", 1, dt, dt, st, dt, dt)

	w.now = c.NotAfter
	w.refused(w.release(1, 2), fleet.Expired)
	expire(c.NotAfter + skew + 1)
	w.wantStates("its turn never came", 1, dt, dt, dt, dt, dt)
	if row := w.fsm.Store().Invocation(c.ID, 2); row.Reason != reasonNoTurn {
		t.Errorf("got the row %+v, want the reason %q", row, reasonNoTurn)
	}

	far := w.must(w.send(2, func(r *entry.SendCommandV1) { r.MaxConcurrency, r.TimeoutSeconds = "1", 30*24*3600 })).(*fleet.Command)
	if far.NotAfter != far.Created+30*24*3600*second {
		t.Errorf("a 30-day command has %d s to start, want 30 days", (far.NotAfter-far.Created)/second)
	}
}

// Hosts are removed during a command with MaxErrors 0. Only the removal of a running host stops the command.
func TestRemovedWhileStaged(t *testing.T) {
	w := newWorld(t)
	w.hosts(5)
	c := w.must(w.rateControlled(1, "2", "0")).(*fleet.Command)
	at := func(n int) uint32 {
		i, _ := state.TargetIndex(c, nodeID(n))
		return i
	}
	indexes := []uint32{at(1), at(2), at(3)}
	slices.Sort(indexes)
	w.must(w.stage(1, indexes...))
	w.must(w.release(1, at(2)))

	// Removing a released host is not an error, so the command continues with MaxErrors 0.
	for _, host := range []int{1, 2, 4} { // staged, released and pending
		w.must(w.remove(host))
		if got := w.states(1)[at(host)]; got != und {
			t.Errorf("host %d was removed and is %s; want %s", host, got, und)
		}
	}

	w.must(w.release(1, at(3)))
	w.must(w.reportState(1, ip, at(3)))
	w.must(w.remove(3))
	wantSame(t, "state of a running host that was removed", w.states(1)[at(3)], fleet.Interrupted)
	wantSame(t, "the command is stopped", w.command(1).Stopped(), true)
}

// A released target that has not started when MaxErrors is exceeded is reported as never
// started, not as canceled by an operator.
func TestReleasedTargetsAfterMaxErrors(t *testing.T) {
	w := newWorld(t)
	w.hosts(6)
	w.must(w.rateControlled(1, "4", "0"))
	w.must(w.stage(1, 0, 1, 2, 3, 4, 5))
	w.must(w.release(1, 0, 1, 2, 3))
	w.must(w.reportState(1, ip, 0))
	w.must(w.reportState(1, no, 0))
	w.wantStates("one failed", 1, no, rl, rl, rl, tm, tm)

	w.must(w.reportState(1, ip, 1)) // already started
	w.must(w.reportState(1, over, 2))
	e := w.reportState(1, over, 3)
	e.Rows[0].Started = w.now // started just as it was told not to
	w.must(e)
	w.wantStates("they were told", 1, no, ip, tm, over, tm, tm)

	w.must(w.reportState(1, ok, 1))
	w.wantStates("what ran goes on", 1, no, ok, tm, over, tm, tm)
	if w.command(1).Open() {
		t.Error("the command is still open")
	}
}

// A command that takes down its hosts produces no failure reports, so unresponsive released
// targets count toward MaxErrors. A delivery timeout that a host reports itself does not.
func TestUnresponsiveTargetsCountAsErrors(t *testing.T) {
	w := newWorld(t)
	w.hosts(6)
	c := w.must(w.rateControlled(1, "2", "1")).(*fleet.Command)
	w.must(w.stage(1, 0, 1, 2, 3, 4, 5))
	w.must(w.release(1, 0))
	w.must(w.reportState(1, dt, 0)) // the host itself reports a late delivery
	w.must(w.release(1, 1, 2))
	w.must(w.reportState(1, ip, 1))
	if got := w.command(1); got.Failures() != 0 || got.Stopped() {
		t.Errorf("got %d failures and stopped %v, want 0 and false", got.Failures(), got.Stopped())
	}

	w.now = c.OverBy(w.now) + int64(entry.Skew) + 1
	w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})
	w.wantStates("two fell silent", 1, dt, dt, dt, tm, tm, tm)
	for i, want := range map[uint32]string{
		1: fleet.ReasonSilentBegun,
		2: fleet.ReasonSilentReleased,
		3: "2 failed or fell silent in their turn, more than MaxErrors 1",
	} {
		if row := w.fsm.Store().Invocation(c.ID, i); !strings.Contains(row.Reason, want) {
			t.Errorf("row %+v; want %q", row, want)
		}
	}

	b := snapshotOf(t, w.fsm)
	forged := rewrite(t, b, edit(t, tableCommands, func(c *fleet.Command) bool { c.Silent--; return true }))
	if _, err := restore(forged); err == nil || !strings.Contains(err.Error(), "counts of command") {
		t.Errorf("%v; want a snapshot with the wrong Silent count to be rejected", err)
	}
}

// TestReleaseAgainstModel compares Apply with a reference model: no sequence of proposals may
// violate MaxConcurrency or MaxErrors.
func TestReleaseAgainstModel(t *testing.T) {
	seeds := testcheck.Size[uint64](10, 60)
	for seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 22))
		w := newWorld(t)
		w.quick = true
		n := 2 + r.IntN(8)
		w.hosts(n)
		atOnce, mayFail := 1+r.IntN(n), r.IntN(n)
		c := w.must(w.rateControlled(1, fmt.Sprint(atOnce), fmt.Sprint(mayFail))).(*fleet.Command)
		if !c.Staged() {
			continue
		}

		// The model is the state of each target, the targets that hold a slot, and the number of errors.
		rows := w.states(1)
		running, failed := map[uint32]bool{}, 0
		for round := 0; w.command(1).Open(); round++ {
			w.now += second / 4
			var indexes []uint32
			for i := range rows {
				if r.IntN(3) == 0 {
					indexes = append(indexes, uint32(i))
				}
			}
			if len(indexes) == 0 {
				continue
			}

			switch r.IntN(7) {
			case 0, 1: // stage
				w.must(w.stage(1, indexes...))
				for _, i := range indexes {
					if rows[i] == pd {
						rows[i] = st
					}
				}
			case 2, 3, 4: // release
				may := failed <= mayFail && len(running)+len(indexes) <= atOnce
				for _, i := range indexes {
					may = may && rows[i] == st
				}
				a := w.apply(w.release(1, indexes...))
				if (a.Err == nil) != may {
					t.Fatalf("seed %d, round %d: release of %v with %v running, %d failed, rows %v: got %v, want accepted: %v",
						seed, round, indexes, running, failed, rows, a.Err, may)
				}
				for _, i := range indexes {
					if may {
						rows[i], running[i] = rl, true
					}
				}
			case 5: // start
				w.must(w.reportState(1, ip, indexes...))
				for _, i := range indexes {
					if rows[i] == rl {
						rows[i] = ip
					}
				}
			case 6: // one target ends
				s := []fleet.InvocationState{ok, ok, no, fleet.ExecutionTimedOut, und, over}[r.IntN(6)]
				w.must(w.reportState(1, s, indexes[0]))
				if i := indexes[0]; !rows[i].Final() {
					rows[i] = s
					delete(running, i)
					if s.IsError() {
						failed++
					}
				}
				for i := range rows {
					if failed > mayFail && (rows[i] == st || rows[i] == pd) {
						rows[i] = tm
					}
				}
			}

			if got := w.states(1); !slices.Equal(got, rows) {
				t.Fatalf("seed %d, round %d: rows %v; want %v", seed, round, got, rows)
			}
			if held := w.command(1).Held(); held != len(running) || held > atOnce {
				t.Fatalf("seed %d, round %d: %d slots are held; want %d of %d", seed, round, held, len(running), atOnce)
			}
		}

		if _, err := roundTrip(t, w.fsm); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// A compromised voter's snapshot must not exceed MaxConcurrency or have a running target that
// was never released.
func TestForgedRateControlSnapshots(t *testing.T) {
	w := fullWorld(t) // command 7 has MaxConcurrency 2, and its targets are in progress, staged, released and pending
	b := snapshotOf(t, w.fsm)

	// row sets the state and release time of one target, and keeps the command's counts consistent with it.
	row := func(index int, s fleet.InvocationState, released int64) rowChange {
		shards := edit(t, tableShards, func(sh *state.Shard) bool {
			if sh.Command == fleet.CommandID(uuid(7)) {
				sh.Rows[index].State, sh.Rows[index].Released = s, released
			}
			return true
		})
		commands := edit(t, tableCommands, func(c *fleet.Command) bool {
			if c.ID == fleet.CommandID(uuid(7)) {
				was := w.states(7)
				was[index] = s
				c.Counts = make([]uint32, 15)
				for _, s := range was {
					c.Counts[s]++
				}
			}
			return true
		})
		return func(table string, b []byte) [][]byte {
			if table == tableCommands {
				return commands(table, b)
			}
			return shards(table, b)
		}
	}

	w.wantStates("command 7", 7, ip, st, rl, pd)
	released := w.fsm.Store().Invocation(fleet.CommandID(uuid(7)), 0).Released
	for name, c := range map[string]struct {
		change rowChange
		want   string
	}{
		"three hold a slot":                {row(1, rl, released), "over its limit"},
		"running without its release time": {row(0, ip, 0), "inconsistent with its release time"},
		"staged with a release time":       {row(1, st, released), "inconsistent with its release time"},
		"released before the command":      {row(2, rl, start-second), "inconsistent with its release time"},
		"pending target set to running":    {row(3, ip, 0), "inconsistent with its release time"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := restore(rewrite(t, b, c.change))
			testcheck.Error(t, err, fleet.Corrupt, c.want)
		})
	}
}
