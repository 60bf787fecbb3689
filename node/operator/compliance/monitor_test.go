package compliance

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/operator/patching"
	"fleet/node/spec/findingspec"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// index is a leader's inventory in which all reports are equally old.
type index struct {
	reported int64
	changed  chan struct{}
	err      error
	asked    int
}

func (x *index) Watch() <-chan struct{}      { return x.changed }
func (x *index) Reported(fleet.NodeID) int64 { return x.reported }

func (*index) HasHardeningScans(context.Context) (bool, error) { return false, nil }

func (x *index) HasPatchScans(context.Context) (bool, error) {
	x.asked++
	return false, x.err
}

func newMonitor(hosts int, x *index) *Monitor {
	store := state.New()
	txn := store.Write()
	for i := range hosts {
		txn.PutNode(&fleet.Node{ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: fmt.Sprint("web", i), Key: fleet.PublicKey{byte(i), byte(i >> 8), 1}})
	}
	txn.Commit()
	return &Monitor{
		Reports: x,
		Store:   func() Store { return store },
		View:    func() View { return store.Snapshot().View },
		Now:     time.Now,
		Log:     slog.New(slog.DiscardHandler),
		Settle:  45 * time.Second,
	}
}

// judgeAll gives all hosts one verdict, commits the changes, and counts their lines and hosts.
func judgeAll(t *testing.T, r *round, status string) (lines, hosts, unknown int) {
	t.Helper()
	var verdicts []Verdict
	for _, n := range r.view.Nodes() {
		verdicts = append(verdicts, Verdict{ID: n.ID, Name: n.Name, Status: status})
	}
	count, changes := r.compare(&Standing{Rule: "ssl", Severity: "HIGH", Hosts: verdicts})
	txn := r.Store().(*state.Store).Write()
	defer txn.Commit()
	for _, notes := range changes.entries() {
		named := 0
		for _, n := range notes {
			txn.PutCondition(&state.Condition{Key: n.Condition, Value: n.Value})
			if named += len(n.Hosts); n.Action != "" {
				lines++
			}
		}
		e := &entry.Notes{Stamp: time.Now().UnixNano(), Voter: verdicts[0].ID, Notes: notes}
		if err := e.Check(); err != nil || named != len(notes) || len(wire.MustMarshal(notes)) > maxEntry {
			t.Errorf("an entry has %d conditions and lines with %d hosts: %v", len(notes), named, err)
		}
		hosts += named
	}
	return lines, hosts, count.Unknown
}

func TestManyHostsShareLines(t *testing.T) {
	m := newMonitor(10_000, &index{reported: 1})
	for _, step := range []struct {
		status       string
		lines, hosts int
	}{
		{patching.Compliant, 0, 0}, {patching.NonCompliant, 157, 10_000}, {patching.NonCompliant, 0, 0},
		{patching.Unknown, 0, 0}, {patching.Compliant, 157, 10_000}, {patching.Compliant, 0, 0},
	} {
		if lines, hosts, _ := judgeAll(t, m.newRound(), step.status); lines != step.lines || hosts != step.hosts {
			t.Errorf("%+v: got %d lines with %d hosts", step, lines, hosts)
		}
	}
}

func TestOlderReportChangesNoFinding(t *testing.T) {
	x := &index{reported: 200}
	m := newMonitor(1, x)
	judgeAll(t, m.newRound(), patching.NonCompliant)
	x.reported = 100
	if lines, _, unknown := judgeAll(t, m.newRound(), patching.Compliant); lines != 0 || unknown != 1 {
		t.Errorf("a leader that is behind wrote %d lines and has %d unknown hosts", lines, unknown)
	}
	x.reported = time.Now().AddDate(1, 0, 0).UnixNano()
	if lines, _, _ := judgeAll(t, m.newRound(), patching.Compliant); lines != 1 {
		t.Errorf("a newer report wrote %d lines", lines)
	}
	x.reported = time.Now().Add(time.Second).UnixNano()
	if lines, _, _ := judgeAll(t, m.newRound(), patching.NonCompliant); lines != 1 {
		t.Errorf("the report after one from a wrong clock wrote %d lines", lines)
	}
}

func TestExploitedCVEsAreReportedAgain(t *testing.T) {
	m := newMonitor(1, &index{reported: 1})
	for i, step := range [][2]string{{"A", "A"}, {"A", ""}, {"A,B", "A,B"}, {"", ""}, {"", ""}, {"A,B", "A,B"}} { // the host's CVEs, and those reported
		v := Verdict{ID: "mi-00000000000000000", Status: patching.Unknown}
		if step[0] != "" {
			v.Status, v.Rows = patching.NonCompliant, []map[string]any{{"CVEs": step[0]}}
		}
		_, changes := m.newRound().compare(&Standing{Rule: ExploitedRule, Severity: "CRITICAL", Hosts: []Verdict{v}})
		txn, reported := m.Store().(*state.Store).Write(), ""
		for _, notes := range changes.entries() {
			if err := (&entry.Notes{Stamp: 1, Voter: v.ID, Notes: notes}).Check(); err != nil {
				t.Error(err)
			}
			txn.PutCondition(&state.Condition{Key: notes[0].Condition, Value: notes[0].Value})
			reported += notes[0].Detail["CVEs"]
		}
		if txn.Commit(); reported != step[1] {
			t.Errorf("step %d reported %q, want %q", i, reported, step[1])
		}
	}
}

func TestLimitOfFindings(t *testing.T) {
	r := newMonitor(5, &index{reported: 1}).newRound()
	r.room = 3
	if _, hosts, _ := judgeAll(t, r, patching.NonCompliant); hosts != 3 || r.room >= 0 {
		t.Errorf("%d hosts were reported, and the room is %d", hosts, r.room)
	}
	if all, _ := recordedFindings(r.View()); len(all["ssl"]) != 3 || all["ssl"]["mi-00000000000000000"].status != findingspec.NonCompliant {
		t.Errorf("recorded: %+v", all)
	}
}

func TestEvaluationRate(t *testing.T) {
	constant := make(chan struct{})
	close(constant)
	for name, c := range map[string]struct {
		hosts       int
		x           index
		least, most int // evaluations in an hour
	}{
		"idle":             {1, index{}, 11, 13},
		"constant reports": {1, index{changed: constant}, 200, 240},
		"large fleet":      {3000, index{changed: constant}, 55, 60},
		"failing":          {1, index{changed: constant, err: fleet.Errorf(fleet.Unavailable, "damaged")}, 11, 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMonitor(c.hosts, &c.x)
			ctx, cancel := context.WithCancel(t.Context())
			go m.Lead(ctx)
			time.Sleep(time.Hour + time.Second)
			synctest.Wait()
			if failing := c.x.err != nil; c.x.asked < c.least || c.x.asked > c.most || (m.Last() == nil) != failing || (m.Warnings() != nil) != failing {
				t.Errorf("%s: %d evaluations, metrics %v, warnings %v", name, c.x.asked, m.Last(), m.Warnings())
			}
			cancel()
			synctest.Wait()
			if m.Last() != nil || m.Warnings() != nil {
				t.Errorf("%s: a former leader has metrics or warnings", name)
			}
		})
	}
}
