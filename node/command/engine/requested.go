package engine

// This file starts an execution that an operator has requested. Their signed request, the start
// signal, creates a pending execution. If it names a role, the execution stays pending until the
// role's approvers agree.
//
// A run value computes the next record of an execution in r.e. r.in.Time is the wall clock, and
// r.in.Stamp is the fleet's shared clock.

import (
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// startRequested starts or declines an execution that an operator asked for.
func (r *anyRun) startRequested() {
	req := r.startSignal()
	err := r.prepare()
	switch {
	case r.StoppedBy(r.e.ID) != "":
		r.setFinalStatus(fleet.ExecutionCancelled, "stopped by "+string(r.StoppedBy(r.e.ID)))
	case err != nil:
		r.setFinalStatus(fleet.ExecutionFailed, err.Error())
	case req.Role != "":
		if approved := r.pollRoleApproval(); approved {
			r.e.Due = r.in.Stamp // the run is due from its approval
		}
	}
	r.e.Due += r.in.Time - r.in.Stamp // convert from fleet time to wall clock time

	awaitsApproval := req.Role != "" && r.e.Approved == nil
	if r.e.Open() && !awaitsApproval {
		r.beginRequested(req)
	}
}

// beginRequested starts a requested execution that is valid and needs no further approval.
func (r *anyRun) beginRequested(req *entry.SignalV1) {
	frozen := r.freezeReason() != ""
	switch {
	case req.Type == fleet.RunbookType:
		r.beginRun(nil) // prepare has found no problem
	case req.Type == fleet.AccessType:
		// An access request has no steps. It ends in the record that issues its lease.
		r.setFinalStatus(fleet.ExecutionSuccess, "")
		if err := r.issueLease(req); err != nil {
			r.setFinalStatus(fleet.ExecutionFailed, err.Error())
		}
	case req.Type == fleet.AssociationType:
		if err := r.asAssociation().beginRollout(); err != nil {
			r.setFinalStatus(fleet.ExecutionFailed, err.Error())
		}
	case frozen && req.Type == fleet.WindowType && !req.IgnoreFreeze:
		r.asWindow().skipForFreeze()
	default:
		r.begin()
	}
}

// prepare checks and loads an execution that an operator asked for.
func (r *anyRun) prepare() error {
	req := r.startSignal()
	r.e.Owner = r.e.StartedBy
	if version := r.Newest(req.Type, req.Name); version != nil && req.Type != fleet.RunbookType {
		r.bindVersion(version)
	}

	by, err := r.authorizeStart(req)
	if req.Role != "" {
		r.unapproved = by
	}
	if err != nil {
		return err
	}

	if req.Type == fleet.RunbookType {
		return r.prepareRun(req, by)
	}

	r.load()
	return r.broken
}

// authorizeStart returns the operator who asked for the execution, and an error unless they may start it.
func (r *anyRun) authorizeStart(req *entry.SignalV1) (by *fleet.Operator, err error) {
	by = r.starter
	if by == nil {
		by, err = r.Starter(&r.e, r.in.Stamp)
		if err != nil {
			return by, err
		}
	}
	return by, raftfsm.MayStart(r.View, by, req)
}

// WithOwner returns an execution with the owner that it has or, if the voters have not started it
// yet, would get now. It is for previews; prepare decides.
func WithOwner(v state.View, e *fleet.Execution) *fleet.Execution {
	if e.Status != fleet.ExecutionPending || e.Owner != "" {
		return e
	}

	r := &run{View: v, e: *e}
	r.e.Owner = e.StartedBy
	version := v.Newest(e.Type, e.Name)
	switch {
	case e.Type == fleet.RunbookType && raftfsm.Delegates(v, e.Name, e.Version):
		r.bindVersion(raftfsm.DefaultRunbook(v, e.Name))
		r.e.Run = &fleet.Run{Delegated: true}
	case e.Type != fleet.RunbookType && version != nil:
		r.bindVersion(version)
	}
	return &r.e
}
