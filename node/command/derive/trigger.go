package derive

// Runs that an event starts.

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
	r := &run{View: v, in: in}
	due, err := r.triggered()
	return due || err != nil, errors.Is(err, ErrQueued), r.coveredBy
}

// triggered starts the run for an event, and reports whether one is due. The hourly rate limit
// is measured from the event's time instead of the current time, so that a dropped event
// cannot start a run later.
func (r *run) triggered() (due bool, err error) {
	t := r.in.Trigger
	version, id := raftfsm.DefaultRunbook(r.View, t.Runbook), fleet.TriggeredID(r.Fleet().ID, t.Runbook, t.Event)
	if version == nil || r.Paused(fleet.RunbookType, t.Runbook) || r.Execution(id) != nil {
		return false, nil
	}
	book, err := Runbook(r.View, version)
	if err != nil || t.Number < 1 || t.Number > len(book.Triggers) {
		return false, err
	}
	others, limit := r.ExecutionsOf(fleet.RunbookType, t.Runbook), book.Triggers[t.Number-1].PerHour
	hourBefore, started, reported := t.Stamp+r.in.Time-r.in.Stamp-int64(time.Hour), 0, false
	for _, e := range others {
		switch {
		case e.Run == nil || e.Run.Trigger != t.Number || e.Due <= hourBefore:
		case e.Status == fleet.ExecutionSkipped:
			reported = true
		default:
			started++
		}
	}
	if started >= limit && reported {
		return false, nil
	}
	r.e = fleet.Execution{ID: id, Type: fleet.RunbookType, Name: t.Runbook, Due: r.in.Time}
	r.use(version)
	r.e.Run = &fleet.Run{Requester: raftfsm.Requester(r.View, &r.e), Delegated: true, Event: t.Event, Trigger: t.Number}
	problem := cmp.Or(t.Problem, r.setInputs(t.Parameters))
	covering := slices.DeleteFunc(others, func(e *state.Execution) bool { return problem != nil || !r.covers(e) })
	switch i := slices.IndexFunc(covering, func(e *state.Execution) bool { return !t.Queues || e.Started >= t.Stamp+r.in.Time-r.in.Stamp }); {
	case i >= 0:
		r.coveredBy = covering[i].ID
		return false, nil
	case slices.ContainsFunc(covering, (*state.Execution).Open):
		return false, ErrQueued
	case started >= limit:
		r.e.Run.Values = nil
		r.decline(fleet.ExecutionSkipped, fmt.Sprintf("trigger %d reached its limit (perHour: %d); it skips further events without a record", t.Number, limit))
	default:
		r.beginRun(problem)
	}
	return true, nil
}

// covers reports whether another run has the same parameters, and had not ended before the event.
func (r *run) covers(other *state.Execution) bool {
	if other.Started == 0 || other.Run.Spreads || !other.Open() && other.Stamp < r.in.Trigger.Stamp {
		return false
	}
	for _, v := range r.e.Run.Values {
		_, isParameter := r.book.Parameters[v.Name]
		if isParameter && !slices.ContainsFunc(other.Run.Values, func(o fleet.RunValue) bool { return o.Name == v.Name && o.JSON == v.JSON }) {
			return false
		}
	}
	return true
}

// RateLimited returns the newest run in the last hour that was skipped because its trigger hit
// the rate limit, or nil.
func RateLimited(v state.View, name string, now int64) (newest *state.Execution) {
	for _, e := range v.ExecutionsOf(fleet.RunbookType, name) {
		limited := e.Status == fleet.ExecutionSkipped && e.Run != nil && e.Run.Trigger != 0
		if limited && e.Due > now-int64(time.Hour) && (newest == nil || e.Created > newest.Created) {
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
	switch outcome := outcomeOf(row); {
	case signedByHost(v, c, row):
		return Signed
	case row.Code == -1 && (outcome == offline || row.State == fleet.DeliveryTimedOut && fleet.HostSilent.In(row.Reason)):
		return Unreachable
	case outcome == notStarted:
		return NeverStarted
	}
	return Unproven
}
