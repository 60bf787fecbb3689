package statemanager

// Restoring the fleet from a backup can lose a "once" association that this host has already
// run. If an operator recreates the association, it gets a new revision, but the host must not
// run the same job again.

import (
	"cmp"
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
// has a later epoch and lacks that revision. The caller must hold k.disk.
func (k *Reconciler) markLost(next *association.List) {
	k.rewrite(func() (changed []*record) {
		if next.Epoch <= k.list.Epoch {
			return nil
		}
		for _, a := range k.list.Assignments {
			r := k.records[a.Name]
			last := r.last()
			succeeded := last != nil && last.Revision == a.Revision && last.succeeded()
			if a.Schedule.Expression != fleet.ScheduleOnce || !succeeded {
				continue
			}

			if now := next.Find(a.Name); now == nil || now.Revision != a.Revision {
				r.Lost = &lostRun{Job: a.Job, At: k.stamp()}
				changed = append(changed, r)
			}
		}
		return changed
	})
}

// inheritLost credits a run that markLost marked to a new revision with the same job, so that
// the job does not run again. It reports whether it found such a run.
func (k *Reconciler) inheritLost(name, revision string, version uint32, same func(job fleet.Digest) bool) bool {
	k.mu.Lock()
	r := k.records[name]
	own := r.lastOf(revision)
	marked := r.last() != nil && r.Lost != nil
	ranEarlier := own != nil && own != r.last()
	if !marked || ranEarlier {
		k.mu.Unlock()
		return false
	}
	job := r.Lost.Job
	last := *r.last()
	k.mu.Unlock()

	if !same(job) {
		return false
	}

	last.Revision = revision
	last.Version = version
	last.Inherited = k.stamp()
	if err := k.store(name, last); err != nil {
		k.log.Warn("failed to record association run", "association", name, "err", err)
	}
	return true
}

// ranBeforeRestore is inheritLost for the command of a rollout. It also recognizes a rollout that
// starts again after a restore, before its revision became active.
func (k *Reconciler) ranBeforeRestore(t *ticket.Ticket, mark association.Mark, parameters map[string][]string) bool {
	k.mu.Lock()
	last := k.records[mark.Name].last()
	active := k.list.Find(mark.Name)
	rolledOutEarlier := last != nil && last.Rollout && last.Epoch < t.Epoch && last.Revision == mark.Revision
	becameActive := active != nil && active.Revision == mark.Revision
	if rolledOutEarlier && last.succeeded() && !becameActive {
		credited := *last
		k.mu.Unlock()

		// The run counts for this rollout only.
		credited.Epoch = t.Epoch
		credited.Sent = t.Created
		if err := k.store(mark.Name, credited); err != nil {
			k.log.Warn("failed to record association run", "association", mark.Name, "err", err)
		}
		return true
	}

	// The rollout can arrive before the first list of its epoch. So markLost gets a stand-in for that
	// list: the current one, without the revision that the rollout replaces.
	remaining := slices.DeleteFunc(slices.Clone(k.list.Assignments), func(a association.Assignment) bool {
		return a.Name == mark.Name && a.Revision != mark.Revision
	})
	next := &association.List{Epoch: t.Epoch, Assignments: remaining}
	k.mu.Unlock()

	k.disk.RLock()
	k.markLost(next)
	k.disk.RUnlock()

	// The rollout's mark is not part of the job, so it is left out of the comparison.
	parameters = maps.Clone(parameters)
	delete(parameters, document.Association)
	return k.inheritLost(mark.Name, mark.Revision, mark.Version, func(d fleet.Digest) bool {
		job, err := k.files.job(d)
		if err != nil {
			return false
		}
		sameParameters := maps.EqualFunc(job.Parameters, parameters, slices.Equal)
		return fleet.Sum(job.Document) == t.Document && job.RunAs == t.RunAs && sameParameters
	})
}

// droppedPrefix is the name prefix of records that keep the last run of a "once" association
// after it is unassigned, in case a restore brings the association back. The names cannot
// collide, because association names contain no slash.
const droppedPrefix = "dropped/"

// trackDropped saves the last run of each "once" association that the new list drops; see
// droppedPrefix. If a restore brings an association back, trackDropped reinstates the saved
// run. The caller must hold k.disk.
func (k *Reconciler) trackDropped(next *association.List) {
	k.rewrite(func() (changed []*record) {
		for _, a := range k.list.Assignments {
			own := k.records[a.Name].lastOf(a.Revision)
			if own != nil && a.Schedule.Expression == fleet.ScheduleOnce && next.Find(a.Name) == nil {
				r := &record{Format: recordFormat, Name: droppedPrefix + a.Name, Runs: []run{*own}, Lost: &lostRun{At: k.stamp()}}
				r.Runs[0].Output = ""
				changed = append(changed, r)
			}
		}

		restored := next.Epoch > k.list.Epoch
		for _, a := range next.Assignments {
			saved := k.records[droppedPrefix+a.Name].lastOf(a.Revision)
			if restored && saved != nil && k.records[a.Name].lastOf(a.Revision) == nil {
				r := cmp.Or(k.records[a.Name], &record{Format: recordFormat, Name: a.Name})
				r.Runs = slices.Insert(r.Runs, 0, *saved)
				changed = append(changed, r)
			}
		}
		return changed
	})
}

// rewrite calls change with k.mu held, and stores the records that it returns.
func (k *Reconciler) rewrite(change func() []*record) {
	encoded := map[string][]byte{}
	k.mu.Lock()
	for _, r := range change() {
		k.records[r.Name] = r
		encoded[r.Name] = wire.MustMarshal(r)
	}
	k.mu.Unlock()

	for name, b := range encoded {
		if err := k.files.write(recordFile(name), b); err != nil {
			k.log.Warn("failed to record association run", "association", name, "err", err)
		}
	}
}
