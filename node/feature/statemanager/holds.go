package statemanager

// A change with a before or after script takes a hold, which keeps the host out of service; see package drain.
//
// A failure keeps the hold only if the change is the likely cause, and something limits the number of such
// hosts. That is so for a new revision, which comes with canaries and an error limit. A scheduled run has no
// rate control, so it returns the host even then: the outage of a shared database could otherwise drain all
// hosts at once. Once a hold has stayed, only a run that succeeds tries to end it.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
)

const changeFailed = "the change failed"

var errNoAfterScript = errors.New("this version has no --after script; put the association again with one, or run fleet node release")

func newHold(name string, run fleet.CommandID, hooks association.Hooks) *drain.Hold {
	return &drain.Hold{
		Kind:   fleet.HoldByAssociation,
		Owner:  name,
		Run:    run,
		Before: drain.Script{Text: hooks.Before},
		After:  drain.Script{Text: hooks.After},
		Health: drain.Script{Text: hooks.Health},
	}
}

func isHoldOf(name string, h *drain.Hold) bool {
	return h.Kind == fleet.HoldByAssociation && h.Owner == name
}

// holdOf returns the hold of an association, or nil.
func (rec *Reconciler) holdOf(name string) (*drain.Hold, error) {
	holds, err := rec.holds.List()
	if i := slices.IndexFunc(holds, func(h *drain.Hold) bool { return isHoldOf(name, h) }); i >= 0 {
		return holds[i], nil
	}
	return nil, err
}

// heldNote is the note of a change whose hold has stayed.
func heldNote(failure string) drainNote {
	return drainNote{Drained: true, DrainedAgain: true, Failure: failure}
}

// endHold tries to return the host to service. Its results are those of restore.
func (h *hookedRun) endHold(ctx context.Context, d drainNote, problem string) (left drainNote, _ error) {
	rec := h.reconciler
	stillDrained := func(err error) (drainNote, error) {
		return heldNote(cmp.Or(problem, err.Error())), fmt.Errorf("%s%w", fleet.ReasonDrained, err)
	}
	if !h.hooks.Drains() { // another version has drained the host
		return stillDrained(errNoAfterScript)
	}
	withdrawn, err := rec.holds.Withdrawn(ctx, h.run.CommandId)
	if err != nil {
		return stillDrained(err)
	}

	changed := rec.isNewRevision(h.name, h.run) && !h.beforeFailed
	attempt := drain.Attempt{
		Own:            newHold(h.name, h.run.CommandId, h.hooks),
		Problem:        problem,
		Scripts:        h.scripts,
		Withdrawn:      withdrawn,
		Activity:       "change",
		HealthTime:     healthAfterTime,
		Repaired:       changed,
		StaysInService: !d.WasHealthy,
		Resumes:        true,
	}
	if problem != "" && (changed || d.DrainedAgain) {
		attempt.Unfit = changeFailed
	} else {
		attempt.AvoidLock(rec.holds.LockedBy(ctx, h.run.CommandId))
	}

	result, err := rec.holds.Return(ctx, attempt)
	switch {
	case result.Held:
		return stillDrained(err)
	case err != nil:
		return drainNote{Failure: cmp.Or(problem, err.Error())}, err
	case result.WaitsFor != "":
		fmt.Fprintln(h.output, "the host stays out of service for", result.WaitsFor)
	}
	return drainNote{Failure: problem}, nil
}

// isNewRevision reports whether a run is a rollout, or applies another revision than the last one did.
func (rec *Reconciler) isNewRevision(name string, r run) bool {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	last := rec.records[name].lastEnded()
	return r.Rollout || last == nil || last.Revision != r.Revision
}

// endInterruptedHold is like endHold, for a change whose run is gone. It returns what is left of the note.
func (rec *Reconciler) endInterruptedHold(ctx context.Context, name string, d drainNote) drainNote {
	const problem = "the change was interrupted"
	hold, err := rec.holdOf(name)
	if hold == nil && err == nil {
		return drainNote{Failure: problem}
	}
	withdrawn, withdrawnErr := rec.holds.Withdrawn(ctx, d.Run)
	if err != nil || withdrawnErr != nil {
		return heldNote(problem)
	}

	attempt := drain.Attempt{
		Own:            hold,
		Problem:        problem,
		Scripts:        rec.hookRunner(io.Discard, nil),
		Withdrawn:      withdrawn,
		HealthTime:     healthAfterTime,
		StaysInService: true,
		Resumes:        true,
	}
	if d.DrainedAgain || rec.wasRollout(name, d.Run) {
		attempt.Unfit = problem
	}

	// An error quotes the script, and the secrets of its run are no longer known. The next run repeats it.
	if result, _ := rec.holds.Return(ctx, attempt); result.Held {
		return heldNote(problem)
	}
	return drainNote{Failure: problem}
}

func (rec *Reconciler) wasRollout(name string, id fleet.CommandID) bool {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return slices.ContainsFunc(rec.records[name].Runs, func(r run) bool { return r.CommandId == id && r.Rollout })
}

// followHolds clears the notes of associations whose holds someone else has ended.
func (rec *Reconciler) followHolds(ctx context.Context) {
	rec.mu.Lock()
	var drained []string
	for name, r := range rec.records {
		if r.isDrained() && r.HasHolds && !r.Forgotten {
			drained = append(drained, name)
		}
	}
	rec.mu.Unlock()

	for _, name := range drained {
		if hold, err := rec.holdOf(name); hold != nil || err != nil {
			continue
		}
		if err := rec.noteReturned(name); err != nil && ctx.Err() == nil {
			rec.log.Warn("failed to record association run", "association", name, "err", err)
		}
	}
}

// noteReturned records that a drained host is back in service, unless a change has begun since.
func (rec *Reconciler) noteReturned(name string) error {
	rec.disk.Lock() // a run of the association may be storing its record
	defer rec.disk.Unlock()

	rec.mu.Lock()
	r := rec.records[name]
	if !r.isDrained() {
		rec.mu.Unlock()
		return nil
	}
	r.Drain = nil
	if last := r.lastEnded(); last != nil {
		last.Reason = strings.TrimPrefix(last.Reason, fleet.ReasonDrained)
	}
	encoded := wire.MustMarshal(r)
	rec.mu.Unlock()

	signal(rec.wake) // to report it
	return rec.files.write(recordFile(name), encoded)
}
