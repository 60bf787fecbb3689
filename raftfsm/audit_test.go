package raftfsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// memoryTrail is a Trail that keeps the lines in order.
type memoryTrail struct{ lines [][]byte }

func (m *memoryTrail) Append(_ uint64, line []byte) { m.lines = append(m.lines, line) }
func (*memoryTrail) Sync()                          {}

// take returns the records since the last call.
func (m *memoryTrail) take(tb testing.TB) []fleet.AuditRecord {
	records := make([]fleet.AuditRecord, len(m.lines))
	for i, line := range m.lines {
		testcheck.NoError(tb, json.Unmarshal(line, &records[i]))
	}
	m.lines = nil
	return records
}

func (w *world) keepTrail() *memoryTrail {
	trail := new(memoryTrail)
	w.fsm.SetTrail(trail)
	return trail
}

// auditedWorld returns a fleet of three hosts, and a trail that records its later entries.
func auditedWorld(tb testing.TB) (*world, *memoryTrail) {
	w := newWorld(tb)
	w.level()
	w.hosts(3)
	return w, w.keepTrail()
}

func (m *memoryTrail) want(tb testing.TB, want ...string) []fleet.AuditRecord {
	tb.Helper()
	records := m.take(tb)
	var got []string
	for _, r := range records {
		got = append(got, strings.TrimSpace(r.Action+" "+r.Outcome))
	}
	if !slices.Equal(got, want) {
		tb.Fatalf("lines are %q, want %q", got, want)
	}
	return records
}

// unauditedKinds gives the reason why an entry of a kind need not write a line.
var unauditedKinds = map[entry.Kind]string{
	entry.KindGenesis:   "it precedes the trail",
	entry.KindMint:      "it renews the tickets of a recorded command",
	entry.KindRelease:   "it paces a recorded command",
	entry.KindSeal:      "it archives recorded results",
	entry.KindRetire:    "it deletes old results from the state, not from the trail",
	entry.KindMarks:     "it records the progress of voters",
	entry.KindDelivered: "its line would need a delivery itself",
	entry.KindChange:    "a fragment has no effect; TestChangeIsAuditedOnce covers a whole change",

	entry.KindExpireParameter: "it needs a higher level; TestExpireParameter covers its line",
}

// TestAuditGolden applies every kind of entry at the audit level, each twice. Voters of
// different releases must derive these exact bytes.
func TestAuditGolden(t *testing.T) {
	full, w := fullWorld(t), newWorld(t)
	trail, audited := w.keepTrail(), map[entry.Kind]bool{}
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5})
	audited[entry.KindFeatures] = len(trail.lines) > 0

	for _, b := range full.log[1:] {
		kind, before := entry.Kind(b[1]), len(trail.lines)
		if kind == entry.KindFeatures || kind == entry.KindDerive || kind == entry.KindSeal || kind == entry.KindDelivered {
			continue // the feature level is already set, and the other kinds depend on log indexes
		}
		if a := w.applyBytes(b); a.Err != nil {
			t.Fatalf("%s: got %v, want it accepted", kind, a.Err)
		}
		written := len(trail.lines)
		audited[kind] = audited[kind] || written > before
		w.applyBytes(b)
		if len(trail.lines) > written {
			t.Errorf("a repeated %s wrote %s", kind, trail.lines[written])
		}
	}

	// The records of a run must be derived in this replica.
	w.now, w.nonce = full.now+second, full.nonce
	w.must(w.window("manual", nil))
	id := w.must(w.startRun("manual")).(string)
	before := len(trail.lines)
	w.must(w.firstRecord(id))
	audited[entry.KindDerive] = len(trail.lines) > before
	w.end(11)

	for kind := range handlers {
		if _, exempt := unauditedKinds[kind]; audited[kind] == exempt {
			t.Errorf("%s: wrote a line: %v; listed in unauditedKinds: %v; want exactly one of the two", kind, audited[kind], exempt)
		}
	}

	// The lines form a hash chain, which ends at the head in the state.
	var prev fleet.Digest
	text := append(bytes.Join(trail.lines, []byte("\n")), '\n')
	lines := trail.lines
	for i, r := range trail.take(t) {
		if r.Seq != uint64(i+1) || r.Prev != prev.String() {
			t.Fatalf("line %d does not follow its predecessor: %s", i+1, lines[i])
		}
		prev = fleet.Sum(lines[i])
	}
	if head := w.fsm.Store().Audit(); head.Hash != prev || head.Seq != uint64(len(lines)) {
		t.Errorf("the state's trail ends at line %d, %s; want %d, %s", head.Seq, head.Hash, len(lines), prev)
	}
	testcheck.Golden(t, "audit.jsonl", text)
}

func TestRejectionsAndDryRunsWriteNoLine(t *testing.T) {
	w, trail := auditedWorld(t)
	w.refused(w.as("nobody", w.send(1, nil)), fleet.Unauthenticated)
	w.refused(w.remove(9), fleet.NotFound)
	testcheck.NoError(t, w.fsm.Try(w.send(1, nil)).Err)
	trail.want(t)
}

// Each result and the end of a command are written once, whatever is repeated or archived later.
func TestCommandEndsOnceInTheTrail(t *testing.T) {
	w, trail := auditedWorld(t)
	w.must(w.send(1, nil))
	failed := w.results(w.command(1), fleet.Invocation{Index: 1, State: fleet.Failed, Code: 3})
	w.must(failed)
	w.must(failed)
	trail.want(t, "SendCommand Success", "HostResult Failed")

	w.end(1)
	got := trail.want(t, "HostResult Success", "EndCommand Failed")
	if len(got[0].Hosts) != 2 || len(got[1].Hosts) != 1 || got[1].Hosts[0].ID != w.command(1).Targets[1] {
		t.Errorf("succeeded on %v and failed on %v, want two hosts and target 1", got[0].Hosts, got[1].Hosts)
	}

	w.now += int64(entry.SealedAfter)
	w.must(&entry.Expire{Stamp: w.now, Command: w.command(1).ID, Attempt: 1})
	w.must(w.seal(1))
	w.must(failed)
	w.now += int64(entry.KeptFor)
	if n := w.must(&entry.Retire{Stamp: w.now}); n != 1 {
		t.Errorf("%v commands were retired, want 1", n)
	}
	trail.want(t)
}

// When more hosts than fit in one shard time out at once, the trail names each of them exactly once.
func TestEveryHostHasAResultLine(t *testing.T) {
	w := newWorld(t)
	w.quick = true
	w.level()
	w.hosts(300)
	trail, seen := w.keepTrail(), map[fleet.NodeID]int{}

	w.must(w.send(1, nil))
	w.must(&entry.Expire{Stamp: w.now + 1000*second, Command: w.command(1).ID, Attempt: 1})

	results := 0
	for _, r := range trail.take(t) {
		for _, h := range r.Hosts {
			if r.Action == fleet.ActionHostResult {
				seen[h.ID]++
				results++
			}
		}
	}
	if len(seen) != 300 || results != 300 {
		t.Errorf("%d results name %d of 300 hosts", results, len(seen))
	}
}

// Only the built-in session document is recorded as a session, with its account and host.
func TestSessionLines(t *testing.T) {
	w, trail := auditedWorld(t)
	c := w.must(w.session(1, "deploy", builtInContent(entry.SessionDocument))).(*fleet.Command)
	w.must(w.results(c, fleet.Invocation{State: fleet.Failed, Code: 1, Reason: "denied by the login policy"}))
	for _, r := range trail.want(t, "StartSession Success", "EndSession Failed") {
		if r.Kind != fleet.AuditSession || r.Detail["RunAs"] != "deploy" || r.Hosts[0].Name != "host2" {
			t.Errorf("got %+v, want a session as deploy on host2", r)
		}
	}

	w.must(w.session(1, "deploy", document)) // any content can have that name
	trail.want(t, "SendCommand Success")
}

// The trail names the parameters and documents that a command uses, but never has their values.
func TestStoredValuesStayOutOfTheTrail(t *testing.T) {
	const value = "hunter2"
	w, trail := auditedWorld(t)
	for _, typ := range []string{entry.ParameterType, fleet.NotificationType, fleet.WindowType, fleet.AssociationType} {
		w.must(w.defineAs(typ, "db", []byte(value+typ), nil))
	}
	w.must(w.runOn(1, "AWS-RunShellScript", document, parameters{
		"commands": {"echo {{ssm:db}}"}, "PasswordHash": {value}, "password": {"{{ssm:a}}" + value}, "Password": {"{{ssm-secure:db}}"},
		policy.CarriedParameters: {"db\n" + value}, policy.CarriedDocuments: {"setup\n" + value}, "Baselines": {"prod:1\n*\n" + value},
	}))
	w.must(w.rollout(func(r *fleet.Window) { r.Tasks[0].Script = value }))

	text := bytes.Join(trail.lines, nil)
	if bytes.Contains(text, []byte(value)) || bytes.Contains(text, []byte(digest(value+entry.ParameterType))) {
		t.Errorf("the trail reveals the value: %s", text)
	}

	r := trail.take(t)[4]
	wantSame(t, "what the command uses", r.Detail["Uses"], "db,prod:1,setup")
	wantSame(t, "its script", r.Parameters["commands"], "echo {{ssm:db}}")
	wantSame(t, "its reference to a secret", r.Parameters["Password"], "{{ssm-secure:db}}")
}

// Runs of windows and associations write a line whenever they or their steps change status.
func TestExecutionLines(t *testing.T) {
	outcomes := func(trail *memoryTrail, typ string) (all []string) {
		for _, r := range trail.take(t) {
			if r.Detail["Type"] == typ && r.Kind == fleet.AuditEvent {
				all = append(all, r.Action+r.Detail["Step"]+" "+r.Outcome)
			}
		}
		return all
	}

	for name, tc := range map[string]struct {
		run  func(w *world)
		want string
	}{
		"failed": {
			func(w *world) { w.complete(w.begin()) },
			"Execution InProgress, ExecutionStep1 InProgress, ExecutionStep1 Failed, " +
				"ExecutionStep2 InProgress, ExecutionStep2 Failed, Execution Failed",
		},
		"missed": {func(w *world) {
			w.now += 2400 * second
			w.begin()
		}, "Execution Missed"},
		"frozen": {func(w *world) {
			w.now -= 10 * second // before the window is due
			w.must(w.freeze(3600e9))
			w.now += 10 * second
			w.begin()
		}, "Execution Skipped"},
	} {
		w := dueWindow(t)
		trail := w.keepTrail()
		tc.run(w)
		if got := strings.Join(outcomes(trail, fleet.WindowType), ", "); got != tc.want {
			t.Errorf("%s window: got %q, want %q", name, got, tc.want)
		}
	}

	w := newAssociation(t)
	trail := w.keepTrail()
	w.pass(w.beginRollout())
	const want = "Execution InProgress, ExecutionStep1 InProgress, ExecutionStep1 Success, " +
		"ExecutionStep2 InProgress, ExecutionStep2 Success, Execution Success"
	if got := strings.Join(outcomes(trail, fleet.AssociationType), ", "); got != want {
		t.Errorf("association: got %q, want %q", got, want)
	}
}

// TestTrailIsDeterministic replays random logs on a replica that often restarts from a snapshot.
func TestTrailIsDeterministic(t *testing.T) {
	for seed := range testcheck.Size[uint64](1, 4) {
		l := &accessLog{world: newWorld(t), Rand: rand.New(rand.NewPCG(seed, 3)), hosts: 5, activations: 1, operators: []string{"op0"}}
		l.quick = true
		trail := l.keepTrail()
		l.level()
		l.must(l.activate(1, l.labels()))
		for host := 1; host < l.hosts; host++ {
			l.must(l.join(1, host))
		}
		for range 200 {
			l.next()
			if l.IntN(8) == 0 {
				l.must(l.notes(0, denial(l.Int64N(3)), condition(oneOf(l, "a", "b"), oneOf(l, "", "x", "y"))))
			}
		}

		f, replayed := New(fleetID), new(memoryTrail)
		for i, b := range l.log {
			if i%40 == 39 {
				var err error
				f, err = restore(snapshotOf(t, f))
				testcheck.NoError(t, err)
			}
			f.SetTrail(replayed)
			f.Apply(&raft.Log{Index: uint64(i + 1), Type: raft.LogCommand, Data: b})
		}
		if !slices.EqualFunc(trail.lines, replayed.lines, bytes.Equal) || f.Hash() != l.fsm.Hash() {
			t.Fatalf("seed %d: the replica has a different trail", seed)
		}

		// Time never decreases, and every command that started has either ended once or is still open.
		opens := map[string]int{"SendCommand": 1, fleet.ActionStartSession: 1, fleet.ActionEndCommand: -1, fleet.ActionEndSession: -1}
		open, last := map[string]int{}, ""
		for _, r := range trail.take(t) {
			if r.Voter != "" {
				continue
			}
			open[r.Target] += opens[r.Action]
			if r.Time < last {
				t.Errorf("seed %d: line %d has the time %s, want at least %s", seed, r.Seq, r.Time, last)
			}
			last = r.Time
		}
		for _, c := range l.fsm.Store().OpenCommands() {
			open[string(c.ID)]--
		}
		for id, n := range open {
			if n != 0 {
				t.Errorf("seed %d: command %s has %d more starts than ends", seed, id, n)
			}
		}
	}
}

func TestChangesAreSorted(t *testing.T) {
	txn := state.New().Write()
	defer txn.Abort()
	txn.Track()
	for _, n := range []uint32{2, 0, 1, 0} {
		txn.PutShard(&state.Shard{Command: fleet.CommandID(uuid(1)), N: n})
	}
	var got []uint32
	for _, c := range txn.Changes().Shards {
		got = append(got, c.After.N)
	}
	if !slices.Equal(got, []uint32{0, 1, 2}) {
		t.Errorf("got the shards %v, want 0, 1 and 2", got)
	}
}

// BenchmarkAuditApply measures Apply alone for a signed command. Level 4 has no audit trail.
func BenchmarkAuditApply(b *testing.B) {
	for _, level := range []uint32{4, entry.Level5} {
		b.Run(fmt.Sprint("level=", level), func(b *testing.B) {
			w := newWorld(b)
			w.quick = true
			w.must(&entry.Features{Stamp: w.now, Level: level})
			w.hosts(10)
			log := make([][]byte, b.N)
			for i := range log {
				log[i], _ = entry.Encode(w.send(i, nil))
			}
			b.ReportAllocs()
			b.ResetTimer()
			for _, data := range log {
				testcheck.NoError(b, w.applyBytes(data).Err)
			}
		})
	}
}
