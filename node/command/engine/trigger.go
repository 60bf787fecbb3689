package engine

// A runbook's triggers start it when a matching event occurs. Not every event gets a run:
//   - If a run with the same parameters had not ended before the event, it covers the event, and no
//     new run starts. See Triggered.Queues for the exception.
//   - A trigger starts at most PerHour runs in an hour. The first event over that limit is recorded
//     as a skipped run, so that the operator can see it. Further events leave no record.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// Triggered is an event that this voter has observed, and that matches a trigger.
type Triggered struct {
	Runbook, Event string
	Number         int   // 1-based position of the trigger in the runbook
	Stamp          int64 // time of the event
	Parameters     map[string]runbook.Value
	Problem        error // error extracting parameters from the event

	// Queues is set if a run that started before the event cannot have seen the change. The event
	// then waits for that run instead of being dropped.
	Queues bool
}

// ErrQueued is the error of an event that waits for another run.
var ErrQueued = errors.New("a run with the same parameters has not ended")

// TriggerDue reports whether Next would record a run for in.Trigger, and whether that run is
// queued. coveredBy is the run that makes it unnecessary, if any. It uses only the trigger and the times from in.
func TriggerDue(v state.View, in Input) (due, queued bool, coveredBy string) {
	r := newRunbookRun(&run{View: v, in: in})
	due, err := r.startTriggered()
	if err != nil { // the event is not dealt with, so it stays due
		return true, errors.Is(err, ErrQueued), r.coveredBy
	}
	return due, false, r.coveredBy
}

// startTriggered starts the run for an event, and reports whether one is due. The hourly rate limit
// is measured from the event's time instead of the current time, so that a dropped event
// cannot start a run later.
func (r *runbookRun) startTriggered() (due bool, err error) {
	t := r.in.Trigger
	version := raftfsm.DefaultRunbook(r.View, t.Runbook)
	id := fleet.TriggeredID(r.Fleet().ID, t.Runbook, t.Event)
	if version == nil || r.Paused(fleet.RunbookType, t.Runbook) {
		return false, nil
	}
	if r.Execution(id) != nil {
		return false, nil // the event already has its run
	}

	book, err := Runbook(r.View, version)
	if err != nil {
		return false, err
	}
	if t.Number < 1 || t.Number > len(book.Triggers) {
		return false, nil
	}

	others := r.ExecutionsOf(fleet.RunbookType, t.Runbook)
	limit := book.Triggers[t.Number-1].PerHour
	eventTime := t.Stamp + r.in.Time - r.in.Stamp // convert from fleet time to wall clock time
	started, skipRecorded := countTriggered(others, t.Number, eventTime-int64(time.Hour))
	overLimit := started >= limit
	if overLimit && skipRecorded {
		return false, nil
	}

	r.e = fleet.Execution{ID: id, Type: fleet.RunbookType, Name: t.Runbook, Due: r.in.Time}
	r.bindVersion(version)
	r.e.Run = &fleet.Run{Requester: raftfsm.Requester(r.View, &r.e), Delegated: true, Event: t.Event, Trigger: t.Number}
	inputErr := r.setInputs(t.Parameters) // also loads the run
	problem := cmp.Or(t.Problem, inputErr)

	// An event with invalid parameters is not compared with other runs. It gets a record of its own.
	if problem == nil {
		covering, queued := r.coveringRun(others, eventTime)
		if covering != nil {
			r.coveredBy = covering.ID
			return false, nil
		}
		if queued {
			return false, ErrQueued
		}
	}

	if overLimit {
		r.e.Run.Values = nil
		reason := fmt.Sprintf("trigger %d reached its limit (perHour: %d); it skips further events without a record", t.Number, limit)
		r.setFinalStatus(fleet.ExecutionSkipped, reason)
		return true, nil
	}
	r.beginRun(problem)
	return true, nil
}

// coveringRun returns the run among others that makes a run for the event unnecessary. If there is
// none, queued reports whether the event must wait for a run that started too early to cover it.
func (r *runbookRun) coveringRun(others []*state.Execution, eventTime int64) (_ *state.Execution, queued bool) {
	for _, other := range others {
		if !r.covers(other) {
			continue
		}
		if !r.in.Trigger.Queues || other.Started >= eventTime {
			return other, false
		}
		queued = queued || other.Open()
	}
	return nil, queued
}

// countTriggered returns how many runs a trigger started after since, and whether it skipped any.
func countTriggered(runs []*state.Execution, trigger int, since int64) (started int, skipped bool) {
	for _, e := range runs {
		if e.Run == nil || e.Run.Trigger != trigger || e.Due <= since {
			continue
		}
		if e.Status == fleet.ExecutionSkipped {
			skipped = true
		} else {
			started++
		}
	}
	return started, skipped
}

// covers reports whether another run has the same parameters, and had not ended before the event.
func (r *runbookRun) covers(other *state.Execution) bool {
	endedBefore := !other.Open() && other.Stamp < r.in.Trigger.Stamp
	if other.Started == 0 || endedBefore {
		return false
	}
	if other.Run.Spreads {
		return false // it only starts a child run for each target, and those are compared instead
	}

	for _, v := range r.e.Run.Values {
		_, isParameter := r.book.Parameters[v.Name]
		same := func(o fleet.RunValue) bool { return o.Name == v.Name && o.JSON == v.JSON }
		if isParameter && !slices.ContainsFunc(other.Run.Values, same) {
			return false
		}
	}
	return true
}

// LastRateLimitedRun returns the newest run in the last hour that was skipped because its trigger hit
// the rate limit, or nil.
func LastRateLimitedRun(v state.View, name string, now int64) (newest *state.Execution) {
	for _, e := range v.ExecutionsOf(fleet.RunbookType, name) {
		limited := e.Status == fleet.ExecutionSkipped && e.Run != nil && e.Run.Trigger != 0
		if !limited || e.Due <= now-int64(time.Hour) {
			continue
		}
		if newest == nil || e.Created > newest.Created {
			newest = e
		}
	}
	return newest
}

// Evidence is what supports the final state of an invocation.
type Evidence uint8

// All values except Signed rely on the leader that wrote the row.
const (
	Unproven Evidence = iota
	Signed
	Unreachable // the host was offline, or stopped answering
	NeverStarted
)

// EvidenceOf verifies or classifies a final row.
func EvidenceOf(v state.View, c *fleet.Command, row *fleet.Invocation) Evidence {
	outcome := outcomeOf(row)
	stoppedAnswering := row.State == fleet.DeliveryTimedOut && row.Has(fleet.HostSilent)
	noExitCode := row.Code == -1

	switch {
	case signedByHost(v, c, row):
		return Signed
	case noExitCode && (outcome == offline || stoppedAnswering):
		return Unreachable
	case outcome == notStarted:
		return NeverStarted
	}
	return Unproven
}
