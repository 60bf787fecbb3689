package raftfsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// cancel is a request to cancel command n on some nodes, or on all.
func (w *world) cancel(n int, nodes ...fleet.NodeID) *entry.CancelCommand {
	w.tb.Helper()
	req := entry.CancelCommandV1{CommandId: uuid(n)}
	for _, id := range nodes {
		req.InstanceIds = append(req.InstanceIds, string(id))
	}
	return &entry.CancelCommand{Authority: w.authority("CancelCommand", "", req)}
}

// states returns the state of each target of command n.
func (w *world) states(n int) []fleet.InvocationState {
	var out []fleet.InvocationState
	for _, row := range w.fsm.Store().Invocations(fleet.CommandID(uuid(n))) {
		out = append(out, row.State)
	}
	return out
}

// Cancel requests and hosts' reports interleave on four targets. A cancel affects only unfinished
// targets, and is stored only if it changed one. A host's first final result stands.
func TestCancelCommand(t *testing.T) {
	const pending, running, success, failed = fleet.Pending, fleet.InProgress, fleet.Success, fleet.Failed
	type states = []fleet.InvocationState

	w := newWorld(t)
	w.hosts(4)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	row := func(index uint32, s fleet.InvocationState) *entry.Results {
		return w.results(c, fleet.Invocation{Index: index, State: s, Code: -1, Started: 7})
	}
	kept := func() (n int) {
		for _, r := range w.fsm.Store().Requests() {
			if r.Kind == entry.KindCancelCommand {
				n++
			}
		}
		return n
	}

	for _, step := range []struct {
		name  string
		entry entry.Body
		want  states
		kept  int // number of stored cancel requests
	}{
		{"host 1 starts", row(1, running), states{pending, running, pending, pending}, 0},
		{"host 2 succeeds", row(2, success), states{pending, running, success, pending}, 0},
		{"cancel a running and a pending host", w.cancel(1, c.Targets[1], c.Targets[0]), states{cp, ci, success, pending}, 1},
		{"cancel a finished host", w.cancel(1, c.Targets[2]), states{cp, ci, success, pending}, 1},
		{"cancel host 0 again", w.cancel(1, c.Targets[0]), states{cp, ci, success, pending}, 1},
		{"host 0 had already started", row(0, running), states{ci, ci, success, pending}, 1},
		{"host 1 had already succeeded", row(1, success), states{ci, success, success, pending}, 1},
		{"cancel all", w.cancel(1), states{ci, success, success, cp}, 2},
		{"cancel all again", w.cancel(1), states{ci, success, success, cp}, 2},
		{"host 0 stops", row(0, over), states{over, success, success, cp}, 2},
		{"host 0 reports another result", row(0, success), states{over, success, success, cp}, 2},
		{"host 3 fails", row(3, failed), states{over, success, success, failed}, 2},
		{"cancel the finished command", w.cancel(1), states{over, success, success, failed}, 2},
	} {
		w.must(step.entry)

		w.wantStates(step.name, 1, step.want...)
		wantSame(t, step.name+": stored cancel requests", kept(), step.kept)
		unfinished := slices.ContainsFunc(step.want, func(s fleet.InvocationState) bool { return !s.Final() })
		wantSame(t, step.name+": the command is open", w.command(1).Open(), unfinished)
	}
	wantSame(t, "start time of host 0, reported after its cancel", w.fsm.Store().Invocation(c.ID, 0).Started, 7)

	// An unknown command, and a host that is not a target, are refused with SSM's codes.
	w.refused(w.cancel(9), fleet.NotFound)
	w.refused(w.cancel(1, nodeID(9)), fleet.Invalid)
	if err, ok := w.refused(w.cancel(9), fleet.NotFound).(*fleet.Error); !ok || err.Code != "InvalidCommandId" {
		t.Errorf("unknown command: got %v, want the code InvalidCommandId", err)
	}
	if err, ok := w.refused(w.cancel(1, nodeID(9)), fleet.Invalid).(*fleet.Error); !ok || err.Code != "InvalidInstanceId" {
		t.Errorf("node that is not a target: got %v, want the code InvalidInstanceId", err)
	}
}

// Only an operator's signed request can put a row in the Cancelling state.
func TestCancellingIsNotReported(t *testing.T) {
	w := newWorld(t)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	for _, s := range []fleet.InvocationState{fleet.CancelPending, fleet.CancelInProgress} {
		w.refused(w.results(c, fleet.Invocation{State: s, Code: -1}), fleet.Invalid)
	}
}

// A leader cannot cancel a command without an operator's signature for exactly that request.
func TestForgedCancel(t *testing.T) {
	mallory := key('O', 1)
	for name, forge := range map[string]func(w *world, e *entry.CancelCommand){
		"another key": func(w *world, e *entry.CancelCommand) {
			e.Proof = identity.SignProof(mallory, w.proof("CancelCommand", e.Request))
		},
		"another operation": func(w *world, e *entry.CancelCommand) {
			e.Proof = identity.SignProof(operatorKey, w.proof("SendCommand", e.Request))
		},
		"another command": func(w *world, e *entry.CancelCommand) {
			e.Request = []byte(strings.Replace(string(e.Request), uuid(1), uuid(2), 1))
		},
		"another fleet": func(w *world, e *entry.CancelCommand) {
			p := w.proof("CancelCommand", e.Request)
			p.Fleet = fleet.IDOf(mallory.Public())
			e.Proof = identity.SignProof(operatorKey, p)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.must(w.send(1, nil))
			w.must(w.send(2, nil))

			e := w.cancel(1)
			forge(w, e)
			w.refused(e, fleet.Unauthenticated)
		})
	}
}

// A canceled command gets no new mint, and so no new ticket, unless an uncanceled target still
// needs one.
func TestCancelledIsNotMinted(t *testing.T) {
	w := newWorld(t)
	w.hosts(2)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	next := func(n uint32) *entry.Mint {
		return &entry.Mint{Stamp: w.now, Command: c.ID, Attempt: 1, N: n, NotBefore: w.now}
	}

	w.must(w.cancel(1, c.Targets[0]))
	w.must(next(2))
	w.must(w.cancel(1))
	w.refused(next(3), fleet.Conflict)
}

// Canceled hosts never answer. One that had not started is Cancelled at the start deadline. One that
// had started may have done anything, so it times out when the command expires.
func TestCancelledExpires(t *testing.T) {
	w := newWorld(t)
	w.hosts(4)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	w.must(w.results(c,
		fleet.Invocation{Index: 1, State: fleet.InProgress, Code: -1, Started: 5},
		fleet.Invocation{Index: 2, State: fleet.InProgress, Code: -1},
	))
	w.must(w.cancel(1, c.Targets[0], c.Targets[1]))

	skew := int64(entry.Skew)
	for _, step := range []struct {
		at   int64
		want []fleet.InvocationState
	}{
		{c.NotAfter + skew, []fleet.InvocationState{cp, ci, ip, pd}},
		{c.NotAfter + skew + 1, []fleet.InvocationState{over, ci, ip, dt}},
		{c.Expires + skew, []fleet.InvocationState{over, ci, ip, dt}},
		{c.Expires + skew + 1, []fleet.InvocationState{over, dt, dt, dt}},
	} {
		w.now = step.at
		w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})
		if got := w.states(1); !slices.Equal(got, step.want) {
			t.Errorf("at %d rows %v; want %v", step.at-c.Created, got, step.want)
		}
	}

	for _, row := range w.fsm.Store().Invocations(c.ID) {
		if row.Reason == "" || row.Code != -1 || row.Decided == 0 {
			t.Errorf("got the row %+v, want a reason, the code -1 and the deciding entry", row)
		}
	}
}

// modelTarget is what the reference model knows about one target.
type modelTarget struct {
	started, cancelled bool
	final              fleet.InvocationState
}

func (m *modelTarget) state() fleet.InvocationState {
	switch {
	case m.final != 0:
		return m.final
	case m.cancelled && m.started:
		return fleet.CancelInProgress
	case m.cancelled:
		return fleet.CancelPending
	case m.started:
		return fleet.InProgress
	}
	return fleet.Pending
}

func (m *modelTarget) cancel() {
	if m.final == 0 {
		m.cancelled = true
	}
}

func (m *modelTarget) report(s fleet.InvocationState) {
	switch {
	case m.final != 0:
	case s == fleet.InProgress:
		m.started = true
	default:
		m.final = s
	}
}

// expire ends the target if it missed its deadline to start or to finish.
func (m *modelTarget) expire(c *fleet.Command, now int64) {
	tooLateToStart := now > c.NotAfter+int64(entry.Skew)
	tooLateToFinish := now > c.Expires+int64(entry.Skew)
	switch {
	case m.final != 0:
	case !m.started && tooLateToStart && m.cancelled:
		m.final = fleet.Cancelled
	case !m.started && tooLateToStart, m.started && tooLateToFinish:
		m.final = fleet.DeliveryTimedOut
	}
}

// TestCancelAgainstModel compares Apply with a reference model, using two shards and a random
// order of cancels, progress reports, results and expiry.
func TestCancelAgainstModel(t *testing.T) {
	const hosts = 300
	seeds := testcheck.Size[uint64](1, 2)
	for seed := range seeds {
		w := newWorld(t)
		w.quick = true
		w.hosts(hosts)
		c := w.must(w.send(1, nil)).(*fleet.Command)
		rows := make([]modelTarget, hosts)

		r := rand.New(rand.NewPCG(seed, 9))
		for round := 0; w.command(1).Open(); round++ {
			w.now += int64(r.IntN(4)) * second
			switch n := r.IntN(20); {
			case n < 3: // cancel some targets
				var nodes []fleet.NodeID
				for range 1 + r.IntN(50) {
					i := r.IntN(hosts)
					if !slices.Contains(nodes, c.Targets[i]) {
						nodes = append(nodes, c.Targets[i])
						rows[i].cancel()
					}
				}
				w.must(w.cancel(1, nodes...))
			case n == 3 && r.IntN(4) == 0: // cancel all
				for i := range rows {
					rows[i].cancel()
				}
				w.must(w.cancel(1))
			case n == 4:
				for i := range rows {
					rows[i].expire(c, w.now)
				}
				w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})
			default: // some targets of one shard report
				shard := uint32(r.IntN(2))
				e := w.results(c)
				for i := shard * fleet.ShardSize; i < min((shard+1)*fleet.ShardSize, hosts); i++ {
					if r.IntN(12) > 0 {
						continue
					}
					s := fleet.InvocationState(1 + r.IntN(10))
					e.Rows = append(e.Rows, fleet.Invocation{Index: i, State: s})
					rows[i].report(s)
				}
				if len(e.Rows) == 0 {
					continue
				}
				for _, row := range w.must(e).([]fleet.Invocation) {
					if want := rows[row.Index].state(); row.State != want {
						t.Fatalf("seed %d, round %d: returned row %d is %s; want %s", seed, round, row.Index, row.State, want)
					}
				}
			}

			// Compare all rows now and then, and at the end.
			if round%20 > 0 && w.command(1).Open() {
				continue
			}
			for i, got := range w.states(1) {
				if want := rows[i].state(); got != want {
					t.Fatalf("seed %d, round %d: row %d is %s (%d); want %s (%d)", seed, round, i, got, got, want, want)
				}
			}

			if round%100 > 0 && w.command(1).Open() {
				continue // restoring is slow, because it verifies every host
			}
			if _, err := roundTrip(t, w.fsm); err != nil {
				t.Fatalf("seed %d, round %d: %v", seed, round, err)
			}
		}
	}
}

// A compromised voter's snapshot must not add or omit a cancellation.
func TestForgedCancelSnapshots(t *testing.T) {
	w := fullWorld(t) // in command 2, only the first target is canceled
	b := snapshotOf(t, w.fsm)
	var signed *state.Request
	for _, r := range w.fsm.Store().Requests() {
		if r.Kind == entry.KindCancelCommand {
			signed = r
		}
	}

	// row sets the state of one target of command 2, and keeps the command's counts consistent with it.
	row := func(index int, s fleet.InvocationState) rowChange {
		shards := edit(t, tableShards, func(s2 *state.Shard) bool {
			if s2.Command == fleet.CommandID(uuid(2)) {
				s2.Rows[index].State = s
			}
			return true
		})
		commands := edit(t, tableCommands, func(c *fleet.Command) bool {
			if c.ID == fleet.CommandID(uuid(2)) {
				c.Counts = make([]uint32, 13)
				for i, was := range w.states(2) {
					if i == index {
						was = s
					}
					c.Counts[was]++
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

	without := edit(t, tableRequests, func(r *state.Request) bool { return r.Kind != entry.KindCancelCommand })
	other := edit(t, tableRequests, func(r *state.Request) bool {
		if r.Kind == entry.KindCancelCommand {
			r.Object = cancelObject(fleet.CommandID(uuid(1)), r.Proof)
		}
		return true
	})
	forged := edit(t, tableRequests, func(r *state.Request) bool {
		if r.Kind == entry.KindCancelCommand {
			r.Request = []byte(fmt.Sprintf(`{"CommandId":%q}`, uuid(2)))
		}
		return true
	})

	for name, c := range map[string]struct {
		change rowChange
		want   string
	}{
		"cancel without its request":  {without, "does not match the signed cancel requests"},
		"an extra cancelled target":   {row(1, fleet.CancelPending), "does not match the signed cancel requests"},
		"cancelled target is pending": {row(0, fleet.Pending), "does not match the signed cancel requests"},
		"cancelled target is running": {row(0, fleet.InProgress), "does not match the signed cancel requests"},
		"a cancel of another command": {other, "is stored under the wrong name"},
		"a cancel of more targets":    {forged, "does not match its signature"},
		"a cancel twice":              {add(tableRequests, signed), "duplicate row"},
		"a cancel before the command": {edit(t, tableRequests, func(r *state.Request) bool {
			if r.Kind == entry.KindCancelCommand {
				r.Stamp = start - second
			}
			return true
		}), ""},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := restore(rewrite(t, b, c.change))
			testcheck.Error(t, err, fleet.Corrupt, c.want)
		})
	}

	// A replica that applied the cancel rejects a snapshot without it.
	before := newWorld(t)
	before.must(before.send(1, nil))
	old := snapshotOf(t, before.fsm)
	before.must(before.cancel(1))
	wantErrorText(t, restoreInto(before.fsm, old), "was cancelled, but the snapshot omits the cancel")
}
