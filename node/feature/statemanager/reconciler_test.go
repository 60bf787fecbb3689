package statemanager

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

const (
	once   = fleet.ScheduleOnce
	hourly = "cron(30 * * * ? *)" // virtual time starts at a full hour
)

func (w *world) stored() (files int, size int64) {
	entries, _ := os.ReadDir(w.files.dir)
	for _, e := range entries {
		info, err := e.Info()
		testcheck.NoError(w.t, err)
		size += info.Size()
	}
	return len(entries), size
}

func TestThirtyDaysWithoutVoters(t *testing.T) {
	testcheck.Long(t)
	inWorld(t, func(w *world) {
		noisy := strings.Repeat("changed: "+strings.Repeat("x", 500)+"\n", 30)
		w.assign(w.assignment("a", noisy, "rate(30 minutes)"))
		w.serve(nil, testVoters...)
		measure := func() (runs, files int, size int64, heap uint64) {
			w.with(func() { runs, w.started = len(w.started), nil })
			var m runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&m)
			files, size = w.stored()
			return runs, files, size, m.HeapAlloc
		}
		time.Sleep(3 * 24 * time.Hour) // until the history is full
		_, _, before, heapBefore := measure()
		time.Sleep(30 * 24 * time.Hour)
		runs, files, size, heap := measure()
		if runs != 1440 || files != 4 || size > before+100 || size > maxRecord || heap > heapBefore+1<<20 {
			w.t.Errorf("%d runs; %d files; they grew from %d to %d bytes, and the heap from %d to %d", runs, files, before, size, heapBefore, heap)
		}
		w.t.Logf("%d runs; %d files with %d bytes", runs, files, size)
	})
}

func TestUnchangedResultsAreNotReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.assignment("a", "a", hourly))
		w.with(func() { w.reports = 0 })
		time.Sleep(3 * time.Hour)
		w.expectStarted("three hours", "a", "a", "a", "a")
		if w.reports != 0 {
			w.t.Errorf("%d inventory reports", w.reports)
		}
	})
}

func TestListNeedsKVoters(t *testing.T) {
	inWorld(t, func(w *world) {
		l := listOf(w.assignment("a", "a", once))
		foreign := *l
		foreign.Node = testVoters[0]
		for _, test := range []struct {
			list    *association.List
			voters  int
			warning string
		}{{l, 1, "no leader"}, {&foreign, 3, "another host"}} {
			w.serve(test.list, testVoters[:test.voters]...)
			for range 10 {
				w.ObserveDigest(testVoters[0], new(test.list.Digest()))
				time.Sleep(15 * time.Second)
			}
			if w.expectStarted(test.warning); len(w.Warnings()) != 1 || !strings.Contains(w.Warnings()[0].Message, test.warning) {
				w.t.Errorf("warnings %+v, want %q", w.Warnings(), test.warning)
			}
		}
		w.assign(l.Assignments...)
		if w.expectStarted("all agree", "a"); len(w.Warnings()) > 0 {
			w.t.Errorf("warnings: %+v", w.Warnings())
		}
	})
}

// TestWithheldChangeIsNoticed has heartbeats reach only the two voters that withhold a change.
func TestWithheldChangeIsNoticed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.assignment("a", "a", once))
		w.serve(listOf(), testVoters[2])
		beat := func(d time.Duration) {
			for range d / (15 * time.Second) {
				w.ObserveDigest(testVoters[0], w.Digest())
				w.ObserveDigest(testVoters[1], w.Digest())
				time.Sleep(15 * time.Second)
			}
		}
		if beat(auditEvery + 2*warnAfter); len(w.Warnings()) != 1 || len(w.Status()) != 1 {
			w.t.Errorf("warnings %+v, status %+v", w.Warnings(), w.Status())
		}
		w.serve(nil, testVoters[2]) // a voter that is down withholds nothing
		if beat(2 * warnAfter); len(w.Warnings()) > 0 {
			w.t.Errorf("warnings: %+v", w.Warnings())
		}
	})
}

func TestSlowRunsDelayOthersBriefly(t *testing.T) {
	inWorld(t, func(w *world) {
		w.with(func() { w.takes = 10 * time.Minute })
		w.assign(w.assignment("a", "a", once), w.assignment("b", "b", once), w.assignment("c", "c", once), w.assignment("d", "d", once))
		w.expectStarted("at first", "a")
		time.Sleep(9 * time.Minute)
		w.expectStarted("while the first runs", "b", "c")
		time.Sleep(time.Minute)
		w.expectStarted("after it", "d")
	})
}

func TestNextAgentResumesARun(t *testing.T) {
	inWorld(t, func(w *world) {
		w.with(func() { w.takes = time.Minute })
		w.assign(w.assignment("a", "a", once))
		w.stop()
		w.start()
		began := time.Now()
		o := w.Rollout(w.t.Context(), &ticket.Ticket{Command: "c"}, association.Mark{Name: "a", Version: 1, Revision: "a"}.Values(), nil)
		if waited := time.Since(began); waited != time.Minute {
			w.t.Errorf("a rollout waited %s for the resumed run", waited)
		}
		o.Done(runcmd.Outcome{State: fleet.Success})
		time.Sleep(time.Hour)
		if w.expectStarted("both agents", "a"); w.resumed != 1 || len(w.Runs("a").Runs) != 2 {
			w.t.Errorf("resumed %d times; runs: %+v", w.resumed, w.Runs("a").Runs)
		}
	})
}

func TestHaltedHostStartsNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.with(func() { w.halted = true })
		w.assign(w.assignment("a", "a", hourly))
		w.expectStarted("halted")
		w.with(func() { w.halted = false })
		time.Sleep(time.Minute)
		w.expectStarted("no longer halted", "a")
		w.leave()
		time.Sleep(2 * time.Hour)
		w.expectStarted("after leaving")
		if files, _ := w.stored(); files > 0 {
			w.t.Errorf("%d files remain", files)
		}
	})
}

func TestDamagedFiles(t *testing.T) {
	job := jobFile(fleet.Sum(association.Job{Document: []byte("a")}.Encode()))
	for name, test := range map[string]struct {
		file    string
		content []byte
		offline int // runs in an hour without voters
	}{
		"list":                 {listFile, []byte("damaged"), 0},
		"list of another host": {listFile, association.List{Fleet: testFleet, Node: testVoters[0]}.Encode(), 0},
		"another job":          {job, association.Job{Document: []byte("other")}.Encode(), 0},
		"empty record":         {recordFile("a"), nil, 2},
		"oversized record":     {recordFile("a"), make([]byte, maxRecord+1), 2},
		"newer record":         {recordFile("a"), wire.MustMarshal(&record{Format: recordFormat + 1, Name: "a"}), 2},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				a := w.assignment("a", "a", hourly)
				w.assign(a)
				w.expectStarted("before", "a")
				w.stop()
				testcheck.NoError(w.t, os.WriteFile(filepath.Join(w.files.dir, test.file), test.content, 0o600))
				w.serve(nil, testVoters...)
				w.start()
				time.Sleep(time.Hour)
				w.expectStarted("offline", []string{"a", "a"}[:test.offline]...)
				if rows := w.Status(); test.offline == 0 && len(rows) > 0 && rows[0].Status != string(fleet.SyncUnknown) {
					w.t.Errorf("offline: %+v", rows)
				}
				w.assign(a)
				time.Sleep(retryAfter)
				if rows := w.Status(); len(rows) != 1 || rows[0].Status != string(fleet.SyncInSync) {
					w.t.Errorf("with the voters back: %+v", rows)
				}
			})
		})
	}
}

// TestDiskRefusesWrites replaces the directory with a file, so that every write fails as on a full disk.
func TestDiskRefusesWrites(t *testing.T) {
	inWorld(t, func(w *world) {
		a := w.assignment("a", "a", hourly)
		w.assign(a)
		testcheck.NoError(w.t, os.RemoveAll(w.files.dir))
		testcheck.NoError(w.t, os.WriteFile(w.files.dir, nil, 0o600))
		a.Paused = true
		w.assign(a, w.assignment("b", "b", once))
		if rows := w.Status(); len(rows) != 2 || !strings.Contains(rows[0].Reason, "paused") || rows[1].Status != string(fleet.SyncUnknown) {
			w.t.Fatalf("status: %+v", rows)
		}
		time.Sleep(time.Hour)
		w.expectStarted("while writes fail", "a")
		testcheck.NoError(w.t, os.Remove(w.files.dir))
		time.Sleep(3 * retryAfter)
		w.expectStarted("with room again", "b")
		w.stop()
		w.start()
		if rows := w.Status(); len(rows) != 2 || rows[1].Status != string(fleet.SyncInSync) {
			w.t.Errorf("the next agent has %+v", rows)
		}
	})
}
