package association

import (
	"reflect"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

func sampleList() *List {
	return &List{Format: listFormat, Fleet: "fleet", Node: "mi-00000000000000001", Epoch: 2, Labels: 10, Changed: 20, Assignments: []Assignment{{
		Name: "a", Version: 3, Defined: 15, Revision: "r", Settled: 18, Schedule: Schedule{"cron(0 2 * * ? *)", "UTC", 1, true}, Severity: "HIGH",
		Job: fleet.Sum(nil), Paused: true, PausedAt: 30, Problem: "problem",
	}}}
}

var sampleJob = Job{Format: listFormat, Document: []byte("{}"), Parameters: wire.StringMap{"b": {"1"}, "a": {"2", "3"}}, RunAs: "app"}

func TestGolden(t *testing.T) {
	testcheck.Golden(t, "list.v1", testcheck.HexLines(sampleList().Encode()))
	testcheck.Golden(t, "job.v1", testcheck.HexLines(sampleJob.Encode()))
	if l, err := ParseList(sampleList().Encode()); err != nil || !reflect.DeepEqual(l, sampleList()) {
		t.Errorf("got %+v, %v", l, err)
	}
	if j, err := ParseJob(sampleJob.Encode()); err != nil || !reflect.DeepEqual(*j, sampleJob) {
		t.Errorf("got %+v, %v", j, err)
	}
}

func TestDamagedList(t *testing.T) {
	good := sampleList().Encode()
	for part, b := range map[string][]byte{
		"cannot parse":   good[:len(good)-1],
		"has format 2":   wire.MustMarshal(&List{Format: 2}),
		`name: "../a"`:   List{Assignments: []Assignment{{Name: "../a"}}}.Encode(),
		`name: "twice"`:  List{Assignments: []Assignment{{Name: "twice"}, {Name: "twice"}}}.Encode(),
		`name: "before"`: List{Assignments: []Assignment{{Name: "later"}, {Name: "before"}}}.Encode(),
	} {
		_, err := ParseList(b)
		testcheck.Error(t, err, fleet.Invalid, part)
	}
	_, err := ParseList(make([]byte, MaxList+1))
	testcheck.Error(t, err, fleet.TooLarge, "limit")
	_, err = ParseJob(make([]byte, MaxJob+1))
	testcheck.Error(t, err, fleet.TooLarge, "limit")
}

func TestOlder(t *testing.T) {
	soon, late := time.Unix(60, 0), time.Unix(60, 0).Add(orderKept)
	for name, test := range map[string]struct {
		change func(*List)
		now    time.Time
		older  bool
	}{
		"same":                  {func(*List) {}, soon, false},
		"removal":               {func(l *List) { l.Changed, l.Assignments = 21, nil }, soon, false},
		"restored fleet":        {func(l *List) { *l = List{Epoch: 3} }, soon, false},
		"before the restore":    {func(l *List) { l.Epoch, l.Changed = 1, 99 }, late, true},
		"earlier labels":        {func(l *List) { l.Labels-- }, late, true},
		"earlier change":        {func(l *List) { l.Changed-- }, soon, true},
		"without fleet time":    {func(l *List) { l.Changed-- }, time.Time{}, true},
		"voters forgot removal": {func(l *List) { l.Changed-- }, late, false},
		"earlier version":       {func(l *List) { l.Assignments[0].Defined-- }, late, true},
		"earlier rollout":       {func(l *List) { l.Assignments[0].Settled-- }, late, true},
	} {
		l := sampleList()
		if test.change(l); l.Older(sampleList(), test.now) != test.older {
			t.Errorf("%s: want older %t", name, test.older)
		}
	}
	if held := sampleList(); !held.Unpauses(held, 29) || held.Unpauses(held, 30) || (&List{Epoch: 3}).Unpauses(held, 1) {
		t.Error("only a voter of the same epoch that has not applied the pause undoes it")
	}
}

func FuzzList(f *testing.F) {
	f.Add(sampleList().Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if l, err := ParseList(b); err == nil {
			if again, err := ParseList(l.Encode()); err != nil || again.Digest() != l.Digest() || l.Digest().IsZero() || l.Older(again, time.Time{}) {
				t.Errorf("%+v became %+v, %v", l, again, err)
			}
		}
	})
}

func FuzzJob(f *testing.F) {
	f.Add(sampleJob.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if j, err := ParseJob(b); err == nil {
			if again, err := ParseJob(j.Encode()); err != nil || string(again.Encode()) != string(j.Encode()) {
				t.Errorf("%+v became %+v, %v", j, again, err)
			}
		}
	})
}
