package engine

// This file loads a stored execution, with its tasks and owner, so that a voter can compute its next
// record in r.e. A stored record is trusted only while it is endorsed: signed by enough of the
// current voters.

import (
	"cmp"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const notEndorsed = "the voters that signed it were replaced, or the fleet was restored, during the run"

// resume continues from the stored execution.
func (r *anyRun) resume(row *state.Execution) {
	// The row belongs to the store, so copy the parts that are modified in place.
	r.e = row.Execution
	r.e.Steps = slices.Clone(row.Steps)
	if row.Run != nil {
		r.e.Run = new(*row.Run)
	}

	switch {
	case row.Sequence == 0: // requested by an operator, and not yet signed by the voters
		r.startRequested()
	case r.Endorsed(row):
		r.load()
	case row.Run != nil: // a runbook's run, whose signatures no longer count
		r.e.Halted = true
		r.endRun(fleet.ExecutionFailed, notEndorsed)
	default: // the same for an execution with tasks
		r.load()
		r.e.Halted = true
		r.recordEndedSteps(abandonRunning)
		r.finish(fleet.ExecutionFailed, notEndorsed)
	}
}

// load reads the tasks and the owner of an execution. It stores any error in r.broken instead of
// returning it, because the execution must still get a record that ends it.
func (r *anyRun) load() {
	switch r.e.Type {
	case fleet.AssociationType:
		r.asAssociation().loadAssociation()
	case fleet.RunbookType:
		r.loadRunbook()
	case fleet.AccessType: // an access request has no tasks
		r.loadOwner()
	default:
		r.loadWindow()
	}
}

func (r *run) loadOwner() {
	switch {
	case r.owner != nil: // inherited from the parent run
	case r.starter != nil && r.e.Personal(): // a request is being validated, and would run as its signer
		r.owner = policy.Unlock(r.starter, r.e.Role)
	default:
		r.owner, r.broken = r.ExecutionOwner(&r.e, r.in.Stamp)
	}
}

// loadWindow reads the owner and the tasks of a window's run or an ad hoc rollout.
func (r *taskRun) loadWindow() {
	r.loadOwner()
	w, err := window.ParseFor(r.storedTasks())
	if err != nil {
		r.broken = cmp.Or(r.broken, err)
		return
	}
	r.window = w
}

// storedTasks returns the text that defines an execution. It is in a stored definition, or else in
// the operator's request, which can also list the hosts. It is nil if neither exists.
func (r *run) storedTasks() (content []byte, hosts []string) {
	if version := r.SourceOf(&r.e); version != nil {
		return r.DefinedContent(version.Content), nil
	}
	req := r.startSignal()
	if req == nil {
		return nil, nil
	}
	hosts, _ = req.Hosts() // cannot fail: ParseSignal has checked them
	return []byte(req.Content), hosts
}

// startSignal returns the signed request with which an operator started the execution, or nil.
func (r *run) startSignal() *entry.SignalV1 {
	stored := r.Signal(r.e.ID, fleet.SignalStart)
	if stored == nil {
		return r.signal
	}
	req, _ := entry.ParseSignal(stored.Request) // cannot fail: Apply or Restore has already parsed the request
	return req
}
