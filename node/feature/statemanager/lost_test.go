package statemanager

import (
	"testing"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

// rollOut sends the host a rollout of an assignment, and reports whether it ran.
func (w *world) rollOut(a association.Assignment, epoch uint32) bool {
	t := &ticket.Ticket{Command: fleet.CommandID(fleet.RandomID()), Epoch: epoch, Created: time.Now().UnixNano()}
	o := w.Rollout(w.t.Context(), t, association.Mark{Name: a.Name, Version: a.Version, Revision: a.Revision}.Values(), nil)
	if o.Done == nil {
		return false
	}
	o.Done(runcmd.Outcome{State: fleet.Success})
	return true
}

func (w *world) hasRecord(name string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.records[name] != nil
}

// A host that forgot the run of a rollout would run a "once" association again when it becomes active.
func TestHostRemembersARollout(t *testing.T) {
	const step, outage = 2 * keepLost, keepLost / 2
	for name, c := range map[string]struct{ before, after, passed time.Duration }{
		"clock set forward": {after: step}, "clock set back": {after: -step}, "clock corrected": {before: -step},
		"long outage": {after: outage, passed: outage},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.skew.Store(int64(c.before))
				w.rollOut(w.assignment("setup", "a", fleet.ScheduleOnce), 1)
				w.skew.Store(int64(c.after))
				w.leap.Store(int64(c.passed))
				if w.assign(w.assignment("other", "b", fleet.ScheduleBoot)); !w.hasRecord("setup") {
					t.Fatal("the host forgot a rollout that is still in progress")
				}
				w.leap.Store(int64(keepLost))
				if w.assign(); w.hasRecord("setup") {
					t.Error("the host still has the record of an abandoned rollout")
				}
			})
		})
	}
}

func TestLostRunSurvivesAClockChange(t *testing.T) {
	inWorld(t, func(w *world) {
		a := w.assignment("setup", "a", fleet.ScheduleOnce)
		w.rollOut(a, 1)
		w.assign(a)
		restored := func(all ...association.Assignment) {
			l := listOf(all...)
			l.Epoch = 2
			w.serve(l, testVoters...)
			w.ObserveDigest(testVoters[0], new(l.Digest()))
			time.Sleep(20 * time.Second)
		}
		w.skew.Store(int64(-2 * keepLost))
		restored()
		w.skew.Store(int64(2 * keepLost))
		if restored(w.assignment("other", "b", fleet.ScheduleBoot)); !w.hasRecord("setup") {
			t.Fatal("the host forgot a run that the restore lost")
		}
	})
}

func TestRestoreSkipsOneRollout(t *testing.T) {
	inWorld(t, func(w *world) {
		a := w.assignment("setup", "a", fleet.ScheduleOnce)
		if before, restarted, next := w.rollOut(a, 1), w.rollOut(a, 2), w.rollOut(a, 2); !before || restarted || !next {
			t.Errorf("the rollout before the restore ran: %t, its restart: %t, the next one: %t", before, restarted, next)
		}
	})
}
