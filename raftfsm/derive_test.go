package raftfsm

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// dueWindow is a fleet of seven hosts in which bob's window "w", with two tasks in a row, is due.
func dueWindow(tb testing.TB, voters ...int) *world {
	w := newWorld(tb)
	w.quick = true
	w.level()
	w.hosts(7)
	if len(voters) > 0 {
		w.must(w.voters(0, voters...))
	}
	w.must(w.holder("bob", policy.Admin))
	w.now += second
	w.allow("bob", w.window("w", func(w *fleet.Window) {
		w.Tasks = append(w.Tasks, fleet.WindowTask{Name: "b", Priority: 1, Script: "date", DeliverWithin: "2m"})
	}))
	w.now += 3601 * second
	w.quick = false
	return w
}

// begin starts the due run of "w".
func (w *world) begin() string { return w.must(w.derived("", "w")).(*state.Execution).ID }

// complete fails every step of an execution.
func (w *world) complete(id string) *state.Execution {
	for w.fsm.Store().Running(id) {
		w.endSteps(id)
		w.must(w.derived(id, ""))
	}
	return w.fsm.Store().Execution(id)
}

// altered changes the record of an entry, and keeps its signatures.
func altered(tb testing.TB, e *entry.Derive, change func(*entry.Derived)) *entry.Derive {
	d, err := entry.ParseDerived(e.Record)
	testcheck.NoError(tb, err)
	change(d)
	changed := *e
	changed.Record = d.Encode()
	return &changed
}

// The first record of a run needs the signatures of a majority of the current voters, on exactly that
// record and its command. Host 3 was a voter, and host 2 has taken its place.
func TestOneLeaderCannotInventARun(t *testing.T) {
	w := dueWindow(t, 0, 1, 3)
	w.must(w.voters(0, 0, 1, 2))
	e := w.derived("", "w")

	resigned := func(change func(*entry.Derived)) *entry.Derive { return signedBy(altered(t, e, change), 0, 1) }
	withCommand := func(c *entry.DerivedCommand) *entry.Derive {
		return &entry.Derive{Stamp: e.Stamp, Record: e.Record, Signatures: e.Signatures, Command: c}
	}
	swapped, slower := *e.Command, *e.Command
	swapped.Request = []byte(strings.Replace(string(swapped.Request), `"true"`, `"reboot"`, 1))
	slower.ExecutionSeconds++

	for name, forged := range map[string]*entry.Derive{
		"no signature":           signedBy(e),
		"one signature":          signedBy(e, 0),
		"one signature twice":    signedBy(e, 0, 0),
		"a non-voter":            signedBy(e, 0, 5),
		"a former voter":         signedBy(e, 0, 3),
		"changed after signing":  altered(t, e, func(d *entry.Derived) { d.Offline = []uint32{1} }),
		"another fleet":          resigned(func(d *entry.Derived) { d.Fleet = fleet.IDOf(key('R', 1).Public()) }),
		"another epoch":          resigned(func(d *entry.Derived) { d.Epoch++ }),
		"an earlier trust.json":  resigned(func(d *entry.Derived) { d.TrustVersion-- }),
		"a swapped command":      withCommand(&swapped),
		"another time limit":     withCommand(&slower),
		"no command":             withCommand(nil),
		"a command without step": resigned(func(d *entry.Derived) { d.Execution.Steps = nil }),
	} {
		if err := w.apply(forged).Err; fleet.KindOf(err) != fleet.Unauthenticated {
			t.Errorf("%s: got %v, want Unauthenticated", name, err)
		}
	}

	// Even a majority cannot sign a run that is neither due nor requested, or one with a wrong time.
	w.reject(resigned(func(d *entry.Derived) { d.Execution.ID = uuid(1) }), "no start request")
	w.reject(resigned(func(d *entry.Derived) { d.Execution.Type = fleet.RolloutType }), "no start request")
	w.reject(resigned(func(d *entry.Derived) { d.Stamp += 121 * second }), "was signed at")

	w.must(signedBy(e, 1, 2))
}

// A record is accepted once, directly after its predecessor, and may only add to it.
func TestOneLeaderCannotRepeatOrReorderSteps(t *testing.T) {
	w := dueWindow(t, 0, 1, 2)
	first := w.derived("", "w")
	id := w.must(first).(*state.Execution).ID
	w.reject(first, "cannot follow")
	if w.derived(id, "") != nil || w.derived("", "w") != nil {
		t.Error("the voters sign another step while the first is running")
	}

	w.endSteps(id)
	next := w.derived(id, "")
	w.refused(signedBy(next, 0), fleet.Unauthenticated)
	resigned := func(change func(*entry.Derived)) *entry.Derive { return signedBy(altered(t, next, change), 0, 1) }
	w.reject(resigned(func(d *entry.Derived) { d.Execution.Sequence++ }), "cannot follow")
	w.reject(resigned(func(d *entry.Derived) { d.Execution.StartBy++ }), "alters earlier records")
	w.reject(resigned(func(d *entry.Derived) { d.Execution.Steps = d.Execution.Steps[1:] }), "alters earlier records")

	// A finished run takes no further record.
	w.must(next)
	w.complete(id)
	w.reject(first, "cannot follow")
	w.reject(resigned(func(d *entry.Derived) { d.Execution.Sequence = 4 }), "cannot follow")

	// The leader chooses the stamp of an entry, but cannot set fleet time back.
	w.must(w.defineAs(fleet.WindowType, "w", nil, nil))
	w.wait(entry.KeptFor)
	if w.fsm.Store().Execution(id) != nil {
		t.Error("the run was not retired")
	}
	w.reject(first, "was signed at")
}

// The leader holds back a signed record while something that it depends on changes. Every such change
// blocks the start of a run, and some also block a later step.
func TestRecordSignedBeforeAChangeIsRejected(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(w *world, id string) entry.Body
		later  bool // whether the change also blocks a later step
	}{
		"pause":         {func(w *world, _ string) entry.Body { return w.togglePause("w") }, false},
		"freeze":        {func(w *world, _ string) entry.Body { return w.freeze(time.Hour) }, false},
		"edit":          {func(w *world, _ string) entry.Body { return w.window("w", nil) }, false},
		"rm":            {func(w *world, _ string) entry.Body { return w.defineAs(fleet.WindowType, "w", nil, nil) }, true},
		"label":         {func(w *world, _ string) entry.Body { return w.label(5, "env=prod") }, true},
		"removed host":  {func(w *world, _ string) entry.Body { return w.remove(5) }, true},
		"baseline":      {func(w *world, _ string) entry.Body { return w.defineAs("Baseline", "b", []byte("{}"), nil) }, true},
		"removed owner": {func(w *world, _ string) entry.Body { return w.dismiss("bob") }, true},
		"demoted owner": {func(w *world, _ string) entry.Body { return w.setRoles("bob", "viewer") }, true},
		"voters":        {func(w *world, _ string) entry.Body { return w.voters(0, 0, 1, 3) }, true},
		"two minutes":   {func(w *world, _ string) entry.Body { return &entry.Retire{Stamp: w.now + 121*second} }, true},
		"start or stop": {func(w *world, id string) entry.Body {
			if id == "" {
				return w.startRun("w")
			}
			return w.stopRun(id)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := dueWindow(t, 0, 1, 2)
			running := &world{tb: t, fsm: New(fleetID), index: w.index, now: w.now, nonce: w.nonce, quick: true}
			running.fsm.store.Store(w.fsm.Store().Snapshot())

			// The change comes before the first record.
			e := w.derived("", "w")
			w.must(tc.change(w, ""))
			if w.apply(e).Err == nil {
				t.Error("the run started, want its first record rejected")
			}

			// In a copy of the state, it comes before the second record.
			id := running.begin()
			running.endSteps(id)
			e = running.derived(id, "")
			running.must(tc.change(running, id))
			if err := running.apply(e).Err; (err != nil) != tc.later {
				t.Errorf("second step: got %v, want a rejection: %v", err, tc.later)
			}
		})
	}
}

// The leader chooses the ID of an operator's command. By using a future canary's ID, it could
// obtain a signed success to present later.
func TestCommandCannotTakeADerivedID(t *testing.T) {
	w := dueWindow(t)
	e := w.sendTo(1, 5)
	e.ID = fleet.DerivedID("canary")
	w.reject(e, "reserved")
	w.tamper(func(s *step) {
		c, err := s.commandOf(e, s.Operator("ada"), nil)
		testcheck.NoError(t, err)
		s.PutContent(e.Document)
		s.PutCommand(c)
		s.storeRequest(entry.KindSendCommand, e.ID, &e.Authority)
	})
	_, err := restore(snapshotOf(t, w.fsm))
	testcheck.Error(t, err, fleet.Corrupt, "reserved")
}

// A window's owner, an operator with SignalExecution for its name and an administrator can start and stop its runs.
func TestRunStartAndStopPermissions(t *testing.T) {
	w := teams(t)
	defineWeb := fleet.AccessRule{Operations: []string{policy.DefineWindow}, Prefixes: []string{"web-"}}
	w.grant("owner", rule("role=web", policy.SendCommand), defineWeb)
	w.grant("editor", fleet.AccessRule{Operations: []string{policy.DefineWindow}})
	w.grant("oncall", fleet.AccessRule{Operations: []string{policy.SignalExecution}, Prefixes: []string{"web-"}})
	w.must(w.holder("vic", "viewer"))

	w.deny("owner", w.window("db-patch", nil), "may not")
	w.allow("owner", w.window("web-patch", nil))
	w.must(w.window("db-patch", nil))

	for _, who := range []string{"vic", "wes", "editor"} { // the editor lacks the owner's permissions
		w.deny(who, w.startRun("web-patch"), "may not")
	}
	w.deny("oncall", w.startRun("db-patch"), "may not")
	despiteFreeze := entry.SignalV1{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "web-patch", IgnoreFreeze: true}
	w.deny("oncall", w.signal(despiteFreeze), "DefineFreeze")
	w.deny("oncall", w.rollout(nil), "may not")
	w.reject(w.startRun("other"), "not found")

	for _, who := range []string{"owner", "oncall", "ada"} {
		start := w.as(who, w.startRun("web-patch"))
		id := w.must(start).(string)
		if again := w.must(start); again != id {
			t.Errorf("a retry started %s, not %s", again, id)
		}
		w.reject(w.startRun("web-patch"), "already running")

		w.deny("vic", w.stopRun(id), "may not stop")
		w.deny("dee", w.stopRun(id), "not found")
		w.allow(who, w.stopRun(id))
		if e := w.complete(id); e.Status != fleet.ExecutionCancelled || len(e.Steps) > 0 {
			t.Errorf("stopped by %s before it began: got %+v, want it cancelled without a step", who, e.Execution)
		}
	}

	// A lease's rollout can be stopped by the lease's issuer, but not by a later lease of the same name.
	w.allow("wes", w.lease("ci", 60, "web"))
	w.deny("ci", w.window("web-ci", nil), "may not")
	id := w.allow("ci", w.rollout(nil)).(string)
	w.now += 61 * second
	w.allow("dee", w.lease("ci#2", 60, "db"))
	w.deny("ci#2", w.stopRun(id), "not found")
	w.allow("wes", w.stopRun(id))

	// The number of open rollouts is limited.
	for range entry.MaxOpenRollouts {
		w.must(w.rollout(nil))
	}
	w.refused(w.rollout(nil), fleet.Throttled)
}

// mustRestore restores a snapshot into an empty replica, and into replicas at some log positions.
func (w *world) mustRestore(positions ...int) {
	w.tb.Helper()
	snapshot := snapshotOf(w.tb, w.fsm)
	for _, n := range append(positions, 0) {
		f := w.replicaAt(n)
		if err := restoreInto(f, snapshot); err != nil || f.Hash() != w.fsm.Hash() {
			w.tb.Errorf("the replica at entry %d: got the hash %s and the error %v, want %s", n, f.Hash(), err, w.fsm.Hash())
		}
	}
}

// During a window's second run, the window, its owner or the voters that signed its records go away.
// Snapshots must remain acceptable to replicas from before and during that run.
func TestSnapshotsOutliveWindowsOwnersAndVoters(t *testing.T) {
	for name, tc := range map[string]struct {
		voters []int
		change func(*world) entry.Body
		want   fleet.ExecutionStatus
	}{
		"rm":             {nil, func(w *world) entry.Body { return w.defineAs(fleet.WindowType, "w", nil, nil) }, fleet.ExecutionCancelled},
		"removed owner":  {nil, func(w *world) entry.Body { return w.dismiss("bob") }, fleet.ExecutionFailed},
		"one to three":   {nil, func(w *world) entry.Body { return w.voters(0, 0, 1, 2) }, fleet.ExecutionFailed},
		"three to three": {[]int{0, 1, 2}, func(w *world) entry.Body { return w.voters(0, 3, 4, 5) }, fleet.ExecutionFailed},
		"new epoch":      {[]int{0, 1, 2}, func(w *world) entry.Body { return w.voters(1, 0) }, fleet.ExecutionFailed},
	} {
		t.Run(name, func(t *testing.T) {
			w := dueWindow(t, tc.voters...)
			w.quick = true
			before := len(w.log)
			w.complete(w.begin())
			w.now += 3600 * second
			id := w.begin()
			during := len(w.log)

			w.must(tc.change(w))
			w.mustRestore(before)
			w.must(w.derived(id, ""))
			w.mustRestore(during)

			// The first run sent two commands, and the second only one.
			if e := w.complete(id); e.Status != tc.want || len(w.fsm.Store().AllCommands()) != 3 {
				t.Errorf("got %+v, want %s without the second task", e.Execution, tc.want)
			}

			w.endSteps(id)
			w.wait(entry.KeptFor + time.Second)
			if len(w.fsm.Store().AllCommands()) > 0 {
				t.Error("commands were not retired")
			}
			w.mustRestore(before, during)
		})
	}
}

// A snapshot's executions and their commands must match what the voters signed, and cannot be rolled back.
func TestAlteredExecutionsAreRejected(t *testing.T) {
	w := dueWindow(t, 0, 1, 2)
	w.quick = true
	older := w.complete(w.begin())
	w.now += 3600 * second
	first := w.derived("", "w")
	id := w.must(first).(*state.Execution).ID
	w.endSteps(id)
	w.must(w.derived(id, ""))
	running := snapshotOf(t, w.fsm)
	w.must(w.stopRun(id))
	stopped := snapshotOf(t, w.fsm)

	execution := func(change func(*state.Execution)) rowChange {
		return edit(t, tableExecutions, func(e *state.Execution) bool {
			if e.Key == id {
				change(e)
			}
			return true
		})
	}
	command := func(change func(*fleet.Command)) rowChange {
		return editRows(t, tableCommands, change)
	}
	for name, change := range map[string]rowChange{
		"one signature":     execution(func(e *state.Execution) { e.Signatures = e.Signatures[:1] }),
		"no record":         execution(func(e *state.Execution) { e.Record = nil }),
		"another's record":  execution(func(e *state.Execution) { e.Record, e.Signatures = older.Record, older.Signatures }),
		"an earlier record": execution(func(e *state.Execution) { e.Record, e.Signatures = first.Record, first.Signatures }),
		"no execution":      edit(t, tableExecutions, func(*state.Execution) bool { return false }),
		"no trust.json":     edit(t, tableSigning, func(*bytesRow) bool { return false }),
		"a foreign root":    editRows(t, tableSigning, func(r *bytesRow) { r.Bytes = trustJSON(t, key('R', 1), 2, 0, 3) }),
		"another account":   command(func(c *fleet.Command) { c.RunAs = "x" }),
		"another owner":     command(func(c *fleet.Command) { c.Operator = "ada" }),
		"a later deadline":  command(func(c *fleet.Command) { c.NotAfter++ }),
		"another host":      command(func(c *fleet.Command) { c.Targets[6] = "mi-fffffffffffffffff" }),
		"not derived":       command(func(c *fleet.Command) { c.Execution = "" }),
		"another script": edit(t, tableRequests, func(r *state.Request) bool {
			r.Request = []byte(strings.Replace(string(r.Request), `"date"`, `"halt"`, 1))
			return true
		}),
	} {
		if _, err := restore(rewrite(t, running, change)); fleet.KindOf(err) != fleet.Corrupt {
			t.Errorf("%s: got %v, want Corrupt", name, err)
		}
	}

	// A stop cannot be left out or undone.
	_, err := restore(rewrite(t, stopped, edit(t, tableRequests, func(r *state.Request) bool { return r.Kind != entry.KindSignal })))
	testcheck.Error(t, err, fleet.Corrupt, "does not match the signed cancel requests")
	testcheck.Error(t, restoreInto(w.fsm, running), fleet.Corrupt, "earlier state")

	// Without its newest run, the window would be due again.
	w.complete(id)
	replica := w.replicaAt(len(w.log))
	w.tamper(func(s *step) {
		for _, c := range s.commandsOf(s.Execution(id)) {
			s.DeleteCommand(c)
			s.DeleteRequest(s.Request(entry.KindDerive, string(c.ID)))
		}
		s.DeleteRequest(s.Signal(id, fleet.SignalStop))
		s.DeleteExecution(s.Execution(id))
	})
	testcheck.Error(t, restoreInto(replica, snapshotOf(t, w.fsm)), fleet.Corrupt, "would be lost")
}

// The first trust.json requires only the first voter's signature, so that voter can forge
// records under it at any later time. Such records must never start commands.
func TestRecordUnderFormerTrustIsOnlyHistory(t *testing.T) {
	w := dueWindow(t)
	forged, trust := w.derived("", "w"), w.voters(0, 0, 1, 2)
	honest := w.replicaAt(len(w.log))
	(&world{tb: t, fsm: honest, index: w.index}).must(trust)
	id := w.must(forged).(*state.Execution).ID
	w.must(trust)
	snapshot := snapshotOf(t, w.fsm)
	testcheck.Error(t, restoreInto(honest, snapshot), fleet.Corrupt, "never applied it")

	empty, err := restore(snapshot)
	testcheck.NoError(t, err)
	if empty.Store().Endorsed(empty.Store().Execution(id)) {
		t.Error("the record is endorsed, so its command would get a ticket")
	}
	w.fsm = empty
	next := w.derived(id, "")
	e := w.must(next).(*state.Execution)
	if next.Command != nil || e.Status != fleet.ExecutionFailed || e.Hosts.Counts != (fleet.HostCounts{Failed: 7}) || !w.fsm.Store().Command(e.Steps[0].Command).Cancelled() {
		t.Errorf("got %+v, want it ended with the results of all hosts unknown, and its command cancelled", e.Execution)
	}
}

// A window keeps its newest KeptRuns runs with their commands, and always its last scheduled run.
func TestRetentionOfExecutions(t *testing.T) {
	testcheck.Long(t)
	w := newWorld(t)
	w.quick = true
	w.level()
	w.must(w.window("w", nil))
	w.must(w.sendTo(1, 0))
	w.end(1)

	var runs []*state.Execution
	var lagging int
	for range entry.KeptRuns + 5 {
		w.wait(time.Hour)
		runs = append(runs, w.complete(w.begin()))
		if len(runs) == 1 {
			lagging = len(w.log)
		}
	}

	// count checks the stored executions and their commands. Command 1 belongs to none of them.
	count := func(executions, commands int) {
		t.Helper()
		store := w.fsm.Store()
		derived := slices.DeleteFunc(store.Requests(), func(r *state.Request) bool { return r.Kind != entry.KindDerive })
		if len(store.Executions()) != executions || len(derived) != commands || len(store.AllCommands()) != commands+1 {
			t.Fatalf("%d executions, %d requests and %d commands, want %d, %d and %d",
				len(store.Executions()), len(derived), len(store.AllCommands()), executions, commands, commands+1)
		}
	}
	w.wait(0)
	count(entry.KeptRuns, entry.KeptRuns)

	// Manual runs do not displace the last scheduled one.
	last := runs[len(runs)-1]
	for range entry.KeptRuns {
		w.complete(w.must(w.startRun("w")).(string))
	}
	w.wait(time.Hour)
	count(entry.KeptRuns+1, entry.KeptRuns+1)
	if w.derivedAt("", "w", last.Due+second) != nil {
		t.Error("the last scheduled run is due again")
	}

	// Clocks that are set back beyond the history repeat a retired run, under its old ID.
	again := w.must(w.derivedAt("", "w", runs[0].Due)).(*state.Execution)
	if again.Steps[0].Command != runs[0].Steps[0].Command {
		t.Error("the repeated run has a new command, which hosts would not recognize")
	}
	w.mustRestore(lagging)
}

func TestScheduledCommandsDisplaceNoOthers(t *testing.T) {
	w := dueWindow(t)
	w.quick = true
	w.must(w.sendTo(1, 0))
	w.end(1)
	e := w.complete(w.begin())
	w.tamper(func(s *step) { // as if there had been many
		large := *s.Command(e.Steps[1].Command)
		large.History = &fleet.History{Size: entry.KeptHistory + 1}
		s.PutCommand(&large)
	})
	w.wait(entry.KeptAtLeast)
	if left := w.fsm.Store().AllCommands(); len(left) != 1 || left[0].Execution != "" {
		t.Errorf("%d commands are left, want only the operator's", len(left))
	}
}
