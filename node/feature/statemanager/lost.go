package statemanager

// A "once" association must not run twice on a host. The host normally ensures that by looking
// for a run of the assigned revision in its record. Restoring the fleet from a backup, which the
// host sees as a later epoch, defeats that check in three ways:
//
//   - The backup predates the association. An operator creates it again, and it gets a new
//     revision. markLost remembers the job that ran, and inheritLost credits that run to the new
//     revision if its job is the same.
//   - The backup predates the end of a rollout, which therefore starts again. ranBeforeRestore
//     recognizes the repeated command.
//   - The backup predates the association's removal, so it comes back after the host has deleted
//     its record. trackDropped keeps a copy of the run for that case.

import (
	"maps"
	"slices"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

// keepLost is how long a host waits for a lost association to be stored again, or for the
// association of a rollout to become active.
const keepLost = 90 * 24 * time.Hour

// lostRun marks a record whose last run belongs to a revision that is no longer assigned. The
// next run removes the mark.
type lostRun struct {
	Job fleet.Digest `msgpack:"j"`
	At  int64        `msgpack:"at"`
}

func (r *run) succeeded() bool {
	return r.Status == fleet.SyncInSync || r.Status == fleet.SyncCorrected
}

// markLost marks each successful "once" run whose revision was lost in a restore: the new list
// has a later epoch and lacks that revision. The caller must hold rec.disk.
func (rec *Reconciler) markLost(next *association.List) {
	rec.rewrite(func() (changed []*record) {
		if next.Epoch <= rec.list.Epoch {
			return nil
		}
		for _, a := range rec.list.Assignments {
			r := rec.records[a.Name]
			last := r.last()
			succeeded := last != nil && last.Revision == a.Revision && last.succeeded()
			if a.Schedule.Expression != fleet.ScheduleOnce || !succeeded {
				continue
			}

			if successor := next.Find(a.Name); successor == nil || successor.Revision != a.Revision {
				r.Lost = &lostRun{Job: a.Job, At: rec.stamp()}
				changed = append(changed, r)
			}
		}
		return changed
	})
}

// inheritLost credits a run that markLost marked to a new revision with the same job, so that
// the job does not run again. It reports whether it found such a run.
func (rec *Reconciler) inheritLost(name, revision string, version uint32, sameJob func(fleet.Digest) bool) bool {
	last, job, found := rec.findLostRun(name, revision)
	if !found || !sameJob(job) {
		return false
	}

	last.Revision = revision
	last.Version = version
	last.Inherited = rec.stamp()
	if err := rec.store(name, last); err != nil {
		rec.log.Warn("failed to record association run", "association", name, "err", err)
	}
	return true
}

// findLostRun returns a copy of an association's last run and its job, if markLost has marked it.
// It finds nothing if the revision has an earlier run of its own.
func (rec *Reconciler) findLostRun(name, revision string) (_ run, job fleet.Digest, found bool) {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	r := rec.records[name]
	last := r.last()
	if last == nil || r.Lost == nil {
		return run{}, fleet.Digest{}, false
	}
	if own := r.lastOf(revision); own != nil && own != last {
		return run{}, fleet.Digest{}, false
	}
	return *last, r.Lost.Job, true
}

// ranBeforeRestore reports whether the host already ran the job of a rollout's command before a
// restore, and if so credits that run to the rollout.
func (rec *Reconciler) ranBeforeRestore(t *ticket.Ticket, rollout association.Mark, parameters map[string][]string) bool {
	rec.mu.Lock()
	repeated := rec.repeatedRolloutLocked(rollout, t.Epoch)
	next := rec.expectedListLocked(rollout, t.Epoch)
	rec.mu.Unlock()

	// First case: the same revision is rolled out again. Only a run of an earlier epoch is
	// credited, so moving it to this epoch means that a later rollout does run the job.
	if repeated != nil {
		repeated.Epoch = t.Epoch
		repeated.Sent = t.Created
		if err := rec.store(rollout.Name, *repeated); err != nil {
			rec.log.Warn("failed to record association run", "association", rollout.Name, "err", err)
		}
		return true
	}

	// Second case: a new revision has the job of a lost one. The command can arrive before the
	// first list of its epoch, so markLost may not have seen the restore yet.
	rec.disk.RLock()
	rec.markLost(next)
	rec.disk.RUnlock()

	sameJob := func(job fleet.Digest) bool { return rec.commandRunsJob(t, parameters, job) }
	return rec.inheritLost(rollout.Name, rollout.Revision, rollout.Version, sameJob)
}

// commandRunsJob reports whether a rollout's command has the document, account and parameters of
// a stored job.
func (rec *Reconciler) commandRunsJob(t *ticket.Ticket, parameters map[string][]string, digest fleet.Digest) bool {
	job, err := rec.files.job(digest)
	if err != nil {
		return false
	}

	// The command has one more parameter than the job, which identifies the rollout.
	parameters = maps.Clone(parameters)
	delete(parameters, document.Association)

	sameDocument := fleet.Sum(job.Document) == t.Document
	sameParameters := maps.EqualFunc(job.Parameters, parameters, slices.Equal)
	return sameDocument && sameParameters && job.RunAs == t.RunAs
}

// repeatedRolloutLocked returns a copy of the last run if it successfully rolled out the same
// revision in an earlier epoch, and that revision is not active. Otherwise it returns nil.
func (rec *Reconciler) repeatedRolloutLocked(rollout association.Mark, epoch uint32) *run {
	last := rec.records[rollout.Name].last()
	if last == nil || !last.Rollout || !last.succeeded() {
		return nil
	}
	if last.Epoch >= epoch || last.Revision != rollout.Revision {
		return nil
	}
	if active := rec.list.Find(rollout.Name); active != nil && active.Revision == rollout.Revision {
		return nil
	}
	return new(*last)
}

// expectedListLocked returns a stand-in for the list of a rollout's epoch: the current one,
// without the revision that the rollout replaces.
func (rec *Reconciler) expectedListLocked(rollout association.Mark, epoch uint32) *association.List {
	isReplaced := func(a association.Assignment) bool {
		return a.Name == rollout.Name && a.Revision != rollout.Revision
	}
	remaining := slices.DeleteFunc(slices.Clone(rec.list.Assignments), isReplaced)
	return &association.List{Epoch: epoch, Assignments: remaining}
}

// droppedPrefix is the name prefix of records that keep the last run of a "once" association
// after it is unassigned, in case a restore brings the association back. The names cannot
// collide, because association names contain no slash.
const droppedPrefix = "dropped/"

// trackDropped saves the runs of associations that the new list drops, and reinstates those that
// a restore brings back. The caller must hold rec.disk.
func (rec *Reconciler) trackDropped(next *association.List) {
	rec.rewrite(func() []*record {
		changed := rec.copyDroppedLocked(next)
		if restored := next.Epoch > rec.list.Epoch; restored {
			changed = append(changed, rec.reinstateDroppedLocked(next)...)
		}
		return changed
	})
}

// copyDroppedLocked returns a new record for the last run of each "once" association that the
// new list lacks.
func (rec *Reconciler) copyDroppedLocked(next *association.List) (copies []*record) {
	for _, a := range rec.list.Assignments {
		if a.Schedule.Expression != fleet.ScheduleOnce || next.Find(a.Name) != nil {
			continue
		}
		last := rec.records[a.Name].lastOf(a.Revision)
		if last == nil {
			continue // it has not run here
		}

		saved := *last
		saved.Output = ""
		copies = append(copies, &record{
			Format: recordFormat,
			Name:   droppedPrefix + a.Name,
			Runs:   []run{saved},

			// The host deletes records that have no assignment, but keeps lost ones for keepLost.
			Lost: &lostRun{At: rec.stamp()},
		})
	}
	return copies
}

// reinstateDroppedLocked puts saved runs back into the records of the new list's associations,
// and returns those records.
func (rec *Reconciler) reinstateDroppedLocked(next *association.List) (changed []*record) {
	for _, a := range next.Assignments {
		saved := rec.records[droppedPrefix+a.Name].lastOf(a.Revision)
		if saved == nil {
			continue
		}

		r := rec.recordLocked(a.Name)
		if r.lastOf(a.Revision) != nil {
			continue // the record already shows that this revision has run
		}
		r.Runs = slices.Insert(r.Runs, 0, *saved)
		changed = append(changed, r)
	}
	return changed
}

// rewrite calls change with rec.mu held, and stores the records that it returns.
func (rec *Reconciler) rewrite(change func() []*record) {
	encoded := map[string][]byte{}
	rec.mu.Lock()
	for _, r := range change() {
		rec.records[r.Name] = r
		encoded[r.Name] = wire.MustMarshal(r)
	}
	rec.mu.Unlock()

	for name, b := range encoded {
		if err := rec.files.write(recordFile(name), b); err != nil {
			rec.log.Warn("failed to record association run", "association", name, "err", err)
		}
	}
}
