package statemanager

// If one change replaces both labels and an association, the earlier version must not run with the new
// labels: a balancer that lists role=app would lose all backends when that label becomes role=web.
//
// The voters mark such an assignment with association.LabelsChanged until a newer revision is active.
// They do not store earlier labels, so the host keeps the job and its own labels from before the mark,
// and runs those. A host that has nothing to keep does not run the association.

import (
	"context"
	"errors"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

// keptLabels is what a revision ran with before the labels changed.
type keptLabels struct {
	Revision string         `msgpack:"r"`
	Job      fleet.Digest   `msgpack:"j"`           // it has the hosts that the templates list
	Own      *rpc.OwnRecord `msgpack:"o,omitempty"` // nil if no template had needed it
}

// keepLabels updates what each record keeps, before list replaces held. The caller has locked rec.disk.
func (rec *Reconciler) keepLabels(list, held *association.List) (err error) {
	own := rec.ownRecordAt(held)

	changed := map[string][]byte{}
	rec.mu.Lock()
	for name, r := range rec.records {
		a, was := list.Find(name), held.Find(name)
		kept := r.Kept
		switch {
		case a == nil || a.Problem != association.LabelsChanged:
			kept = nil
		case was != nil && was.Revision == a.Revision && was.Problem == "":
			kept = &keptLabels{Revision: was.Revision, Job: was.Job, Own: own}
		}
		if kept != r.Kept {
			r.Kept = kept
			changed[name] = wire.MustMarshal(r)
		}
	}
	rec.mu.Unlock()

	for name, encoded := range changed {
		err = errors.Join(err, rec.files.write(recordFile(name), encoded))
	}
	return err
}

// keptLocked returns what the host keeps for an assignment, or nil if it has or needs nothing.
func (rec *Reconciler) keptLocked(a *association.Assignment) *keptLabels {
	if a == nil || a.Problem != association.LabelsChanged {
		return nil
	}
	if r := rec.records[a.Name]; r != nil && r.Kept != nil && r.Kept.Revision == a.Revision {
		return r.Kept
	}
	return nil
}

// asRunLocked returns an assignment as the host runs it, which is with its kept job if it has one.
func (rec *Reconciler) asRunLocked(a *association.Assignment) *association.Assignment {
	kept := rec.keptLocked(a)
	if kept == nil {
		return a
	}

	withKeptJob := *a
	withKeptJob.Job = kept.Job
	withKeptJob.Problem = ""
	return &withKeptJob
}

// RecordFor returns this host's name and labels for the templates of a command or local run.
func (rec *Reconciler) RecordFor(ctx context.Context, id fleet.CommandID) (*rpc.OwnRecord, error) {
	name, r := rec.findRun(id)
	isLocal := !r.Job.IsZero()

	rec.mu.Lock()
	kept := rec.keptLocked(rec.list.Find(name))
	rec.mu.Unlock()

	switch {
	case !isLocal || kept == nil:
		return rec.OwnRecord(ctx, isLocal)
	case kept.Own == nil:
		return nil, errors.New("the host no longer has the labels that this version was written for")
	}
	return kept.Own, nil
}
