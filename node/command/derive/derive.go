// Package derive computes the next step of an execution from a voter's state.
//
// It is pure: voters with the same state and the same Input produce the same bytes, also
// across releases (TestGolden). The leader supplies the Input. A voter checks its times
// against its own clocks; the rest of it can only hold hosts back, fail them or explain a missed run.
package derive

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Input is what a derivation needs besides the state.
type Input struct {
	Execution   string // the open execution to advance, or else
	Window      string // the window whose next scheduled run to record, or else
	Association string // the association whose change to roll out

	Time  int64  // the wall clock, which drives schedules
	Stamp int64  // fleet time, which drives commands and permissions
	Index uint64 // a log index that the state covers

	Offline  func(fleet.NodeID) bool
	Eligible []fleet.NodeID // hosts that store the log without voting; roles treat them as voters
	Obstacle string         // why the leader's earlier attempts failed

	// Doubtful reports whether the output of a successful patch command shows that it lacked
	// evidence. The key identifies the row within the execution.
	Doubtful func(key uint32, c *fleet.Command, row *fleet.Invocation) bool
}

// Next returns the next entry without signatures and stamp, or nil if there is nothing to do.
func Next(v state.View, in Input) (*entry.Derive, error) {
	r := &run{View: v, in: in}
	var before []byte
	if row := v.Execution(in.Execution); row != nil {
		if !row.Open() {
			return nil, nil
		}
		before = wire.MustMarshal(&row.Execution)
		r.resume(row)
	} else if in.Association != "" {
		if due, err := r.changed(); err != nil || !due {
			return nil, err
		}
	} else if due, err := r.scheduled(); err != nil || !due {
		return nil, err
	}
	if r.e.Open() {
		r.advance()
	}
	if bytes.Equal(before, wire.MustMarshal(&r.e)) {
		return nil, nil
	}
	r.e.Sequence++
	trust := v.Trust()
	record := entry.Derived{Fleet: trust.Fleet, Epoch: trust.Epoch, TrustVersion: trust.Version, Stamp: in.Stamp, Index: in.Index, Execution: r.e, Offline: r.offline}
	return &entry.Derive{Record: record.Encode(), Command: r.command}, nil
}

// run is one derivation.
type run struct {
	state.View
	in Input
	e  fleet.Execution

	window *fleet.Window   // nil if it is gone
	owner  *fleet.Operator // nil if they are gone
	broken error           // why no further task can start

	association *fleet.Association   // the source of window, in the rollout of an association
	uses        []fleet.ExecutionUse // what the last bind read
	pins        []fleet.ExecutionUse // if not nil, bind reads only these

	command *entry.DerivedCommand // of the last step, if that is new
	offline []uint32
}

// resume continues from the stored execution.
func (r *run) resume(row *state.Execution) {
	r.e = row.Execution
	r.e.Steps = slices.Clone(row.Steps)
	switch {
	case row.Sequence == 0:
		r.requested()
	case r.Endorsed(row):
		r.load()
	default:
		r.load()
		r.e.Halted = true
		r.settle(true)
		r.finish(fleet.ExecutionFailed, "the voters that signed it were replaced, or the fleet was restored, during the run")
	}
}

// load reads the tasks and the owner of an execution.
func (r *run) load() {
	var content []byte
	if version := r.SourceOf(&r.e); version != nil {
		content = r.DefinedContent(version.Content)
	} else if req := r.startSignal(); req != nil {
		content = []byte(req.Content)
	}
	r.owner, r.broken = r.ExecutionOwner(&r.e, r.in.Stamp)
	if r.e.Type == fleet.AssociationType {
		r.loadAssociation(content)
		return
	}
	w, err := window.Parse(content)
	if r.broken = cmp.Or(r.broken, err); err == nil {
		r.window = w
	}
}

func (r *run) startSignal() *entry.SignalV1 {
	stored := r.Signal(r.e.ID, fleet.SignalStart)
	if stored == nil {
		return nil
	}
	req, _ := entry.ParseSignal(stored.Request) // Apply or Restore has parsed it
	return req
}

// use binds an execution to the newest version of its window or association.
func (r *run) use(version *fleet.DefinitionVersion) {
	r.e.Version, r.e.Source, r.e.Owner = version.N, version.Index, state.OwnerName(version)
}

// requested starts or declines an execution that an operator asked for.
func (r *run) requested() {
	req := r.startSignal()
	r.e.Due += r.in.Time - r.in.Stamp // it was a stamp
	r.e.Owner = r.e.StartedBy
	if version := r.Newest(req.Type, req.Name); version != nil {
		r.use(version)
	}
	by, err := r.Starter(&r.e, r.in.Stamp)
	if err == nil {
		err = raftfsm.MayStart(r.View, by, req)
	}
	r.load()
	switch frozen := r.frozen(); {
	case r.StoppedBy(r.e.ID) != "":
		r.decline(fleet.ExecutionCancelled, "stopped by "+string(r.StoppedBy(r.e.ID)))
	case err != nil:
		r.decline(fleet.ExecutionFailed, err.Error())
	case req.Type == fleet.AssociationType:
		if err := r.beginRollout(); err != nil {
			r.decline(fleet.ExecutionFailed, err.Error())
		}
	case frozen != "" && req.Type == fleet.WindowType && !req.IgnoreFreeze:
		r.decline(fleet.ExecutionSkipped, frozen)
	default:
		r.begin(1)
	}
}

// maxMissed is how many missed runs one record stands for.
const maxMissed = 1000

// scheduled starts or declines the next run of a window, and reports whether one is due.
// Runs that can no longer start come first, as one record.
func (r *run) scheduled() (bool, error) {
	version := r.Window(r.in.Window)
	if version == nil {
		return false, nil
	}
	w, calendar, err := Calendar(r.View, version)
	if err != nil {
		return false, err
	}
	now := time.Unix(0, r.in.Time)
	due := NextDue(r.View, r.in.Window, calendar, now)
	if due.IsZero() || due.After(now) {
		return false, nil
	}
	// Of several that are due, only the last can start.
	late := func(t time.Time) bool {
		next := calendar.Next(t)
		return !t.IsZero() && !t.After(now) && (!now.Before(t.Add(window.StartWithin(w))) || !next.IsZero() && !next.After(now))
	}
	runs, missed := 1, late(due)
	for next := calendar.Next(due); missed && runs < maxMissed && late(next) && !recorded(r.View, r.in.Window, next); next = calendar.Next(due) {
		due, runs = next, runs+1
	}
	r.e = fleet.Execution{ID: fleet.ScheduledID(r.Fleet().ID, r.in.Window, due.UnixNano()), Type: fleet.WindowType, Name: r.in.Window, Due: due.UnixNano()}
	r.use(version)
	r.load()
	switch frozen := r.frozen(); {
	case r.Paused(fleet.WindowType, r.e.Name):
		r.decline(fleet.ExecutionSkipped, "the window is paused"+earlier(runs))
	case frozen != "" && runs == 1 && (!missed || Frozen(r.View, r.e.Name, due) != ""):
		r.decline(fleet.ExecutionSkipped, frozen)
	case missed:
		r.miss(runs)
	default:
		r.begin(runs)
	}
	return true, nil
}

func earlier(runs int) string {
	switch runs {
	case 1:
		return ""
	case 2:
		return "; this also covers the run before it"
	}
	return fmt.Sprintf("; this also covers the %d runs before it", runs-1)
}

func (r *run) miss(runs int) {
	r.decline(fleet.ExecutionMissed, "it could not start in time"+earlier(runs)+": "+cmp.Or(r.in.Obstacle, "the fleet had no quorum, or the clocks were changed"))
}

// begin starts an execution, unless something prevents it.
func (r *run) begin(runs int) {
	if r.broken != nil {
		r.decline(fleet.ExecutionFailed, r.broken.Error())
		return
	}
	r.e.StartBy = r.e.Due + int64(window.StartWithin(r.window))
	switch other := raftfsm.OtherOpen(r.View, &r.e); {
	case r.in.Time >= r.e.StartBy:
		r.miss(runs)
	case other != nil && r.e.Type == fleet.WindowType:
		r.decline(fleet.ExecutionSkipped, "it overlaps run "+other.ID[:8]+", which had not finished")
	case len(r.window.Tasks) == 0:
		r.decline(fleet.ExecutionSkipped, "the window has no tasks")
	default:
		r.e.Status, r.e.Started = fleet.ExecutionInProgress, r.in.Time
	}
}

// decline ends an execution that has not started.
func (r *run) decline(status fleet.ExecutionStatus, reason string) {
	r.e.Status, r.e.Reason, r.e.Ended = status, short(reason), r.in.Time
}

// frozen describes the freeze that covers the due time or the present, if there is one.
func (r *run) frozen() string {
	if name := cmp.Or(Frozen(r.View, r.e.Name, time.Unix(0, r.e.Due)), Frozen(r.View, r.e.Name, time.Unix(0, r.in.Time))); name != "" {
		return "change freeze " + name
	}
	return ""
}

// maxReason is SSM's limit for StatusDetails.
const maxReason = 250

func short(reason string) string {
	if len(reason) > maxReason {
		reason = reason[:maxReason-3] + "..."
	}
	return strings.ToValidUTF8(reason, "")
}
