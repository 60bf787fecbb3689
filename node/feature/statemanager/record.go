package statemanager

// This file defines the run history that a host stores for each association.
//
// Each run applies one revision: a version of the association together with the parameter values
// that it uses. A run is "local" if the host started it on its own schedule, rather than for a
// rollout's command, and "open" until it has ended.

import (
	"cmp"
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
)

const (
	keptRuns    = 5  // most recent runs
	keptNotable = 15 // older runs whose status was not in sync

	// A run remembers the corrections of drift within this time, up to this number.
	driftSpan      = 7 * 24 * time.Hour
	maxCorrections = 20
)

// record is the history of one association.
type record struct {
	Format uint8  `msgpack:"v"`
	Name   string `msgpack:"n"`
	Runs   []run  `msgpack:"r"` // oldest first

	// Earlier has the times and results of local runs that were dropped from Runs, oldest first.
	Earlier []fleet.AssociationRun `msgpack:"e,omitempty"`
	Began   fleet.Instant          `msgpack:"b,omitempty"` // the start of the first run; 0 if that is unknown

	Lost  *lostRun   `msgpack:"l,omitempty"`
	Drain *drainNote `msgpack:"d,omitempty"`

	// HasHolds is set unless release 0.6.0 wrote the record last; see holds060.go.
	HasHolds bool `msgpack:"o,omitempty"`

	Kept *keptLabels `msgpack:"k,omitempty"`

	PassedHooks *fleet.Digest `msgpack:"h,omitempty"` // the hooks that last passed; nil if none has since a failure

	Forgotten bool `msgpack:"f,omitempty"` // it replaces a damaged record; see forgotten.go
}

// run is one run. It is stored before it starts, so that no crash hides it.
type run struct {
	fleet.AssociationRun `msgpack:",inline"`

	Revision string           `msgpack:"rv"`
	Sent     int64            `msgpack:"st,omitempty"` // the stamp of a rollout's command
	Epoch    uint32           `msgpack:"ep,omitempty"` // the epoch of the rollout's ticket
	Boot     string           `msgpack:"bo,omitempty"`
	Job      fleet.Digest     `msgpack:"j"`            // set for a local run
	Spawned  *journal.Spawned `msgpack:"sp,omitempty"` // the last process of an open local run
	Retry    bool             `msgpack:"rt,omitempty"` // the run has no result, and is safe to repeat

	Report *report `msgpack:"rp,omitempty"` // what the finished steps of an open local run reported

	Groups string `msgpack:"hg,omitempty"` // the fingerprint of the hosts that its templates listed
	Reads  reads  `msgpack:"pr,omitempty"` // the parameters that it read through the host's grants

	Inherited int64 `msgpack:"in,omitempty"` // when inheritLost credited the run to this revision

	// These accumulate over the runs of a revision.
	Since       fleet.Instant   `msgpack:"si,omitempty"` // when the first of the runs with this status ended
	Applied     bool            `msgpack:"ap,omitempty"` // a run has succeeded, so further changes are drift
	Corrections []fleet.Instant `msgpack:"co,omitempty"` // when drift was corrected
	Corrected   []string        `msgpack:"cc,omitempty"` // the changes made by the last correction
}

func (r *run) isOpen() bool       { return r.Ended == 0 }
func (r *run) endTime() time.Time { return time.Unix(0, max(r.Started, r.Ended).Nanos()) }

// corrections returns the corrections of drift within driftSpan.
func (r *run) corrections(now time.Time) []fleet.Instant {
	return slices.DeleteFunc(slices.Clone(r.Corrections), func(at fleet.Instant) bool {
		return now.Sub(time.Unix(0, at.Nanos())) > driftSpan
	})
}

// last returns the newest run, or nil.
func (r *record) last() *run {
	if r == nil || len(r.Runs) == 0 {
		return nil
	}
	return &r.Runs[len(r.Runs)-1]
}

// lastEnded returns the newest run that has ended, or nil.
func (r *record) lastEnded() *run {
	for i := range slices.Backward(r.Runs) {
		if !r.Runs[i].isOpen() {
			return &r.Runs[i]
		}
	}
	return nil
}

// lastOf returns the newest run of a revision that has ended, or nil.
func (r *record) lastOf(revision string) *run {
	if r == nil {
		return nil
	}
	for i := range slices.Backward(r.Runs) {
		if r.Runs[i].Revision == revision && !r.Runs[i].isOpen() {
			return &r.Runs[i]
		}
	}
	return nil
}

// put adds a run, or replaces its open entry. The last run of the assigned revision always stays.
func (r *record) put(latest run, assignedRevision string) {
	if len(r.Runs) == 0 && !r.Forgotten {
		r.Began = latest.Started
	}
	r.Lost = nil
	r.Runs = slices.DeleteFunc(r.Runs, func(old run) bool { return old.CommandId == latest.CommandId })

	if !latest.isOpen() {
		undoes := r.last() != nil && r.last().Revision != latest.Revision
		latest.accumulate(r.lastOf(latest.Revision), undoes)
	}
	r.Runs = append(r.Runs, latest)
	r.trim(assignedRevision)
}

// trim drops the runs beyond keptRuns and keptNotable. It spares the last run of the assigned
// revision, without which the scheduler would conclude that the revision has never run.
func (r *record) trim(assignedRevision string) {
	lastAssigned := r.lastOf(assignedRevision)

	var kept []run // newest first
	notable := 0
	for i := range slices.Backward(r.Runs) {
		old := &r.Runs[i]
		switch {
		case len(kept) < keptRuns || old == lastAssigned:
			kept = append(kept, *old)
		case old.Status != fleet.SyncInSync && notable < keptNotable:
			kept = append(kept, *old)
			notable++
		case !old.Rollout: // the voters have the results of rollouts
			r.remember(old)
		}
	}

	slices.Reverse(kept)
	r.Runs = kept
}

// remember adds a run to r.Earlier, from which it drops the oldest if there are too many.
func (r *record) remember(old *run) {
	brief := fleet.AssociationRun{Version: old.Version, Started: old.Started, Ended: old.Ended, Status: old.Status}
	r.Earlier = append(r.Earlier, brief)
	slices.SortStableFunc(r.Earlier, byStart) // notable runs are dropped later than newer ones

	excess := max(0, len(r.Earlier)-fleet.KeptHostRuns)
	r.Earlier = slices.Delete(r.Earlier, 0, excess)
}

func byStart(a, b fleet.AssociationRun) int { return cmp.Compare(a.Started, b.Started) }

// accumulate carries the cumulative fields over from the revision's previous run, which may be
// nil. undoes means that this run reverted another revision's changes, which does not count as
// drift.
func (r *run) accumulate(before *run, undoes bool) {
	r.Since = r.Ended
	if before != nil {
		r.Applied = before.Applied
		r.Corrections = before.corrections(r.endTime())
		r.Corrected = before.Corrected
		if before.Status == r.Status {
			r.Since = before.Since
		}
	}

	// The first successful run sets the host up. Only changes after that correct drift.
	if r.Applied && !undoes && r.Status == fleet.SyncCorrected {
		excess := max(0, len(r.Corrections)+1-maxCorrections)
		r.Corrections = append(r.Corrections[excess:], r.Ended)
		r.Corrected = r.Changes
	}
	r.Applied = r.Applied || r.succeeded()
}
