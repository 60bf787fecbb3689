package raftfsm

// The verification of executions and their commands in a snapshot. A record is verified
// under the trust.json that it names, whatever became of its window and its signers.

import (
	"errors"
	"fmt"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (r *restorer) loadSigningTrust(row *bytesRow) error {
	if r.step.Trust() == nil {
		return errNoGenesis
	}
	t, err := identity.ParseTrust(row.Bytes, r.step.Fleet().Root)
	if err != nil {
		return err
	}
	// Records that this replica has not seen must name its trust.json or a later one. A former
	// root key, or former voters, must not be able to invent that.
	if known := r.old.Trust(); known != nil && !known.NewerThan(t.Epoch, t.Version) {
		if err := known.CheckRoot(t.Succession); err != nil {
			return err
		}
	}
	r.step.PutSigningTrust(t)
	return nil
}

// checkSignalObject requires that a signal is stored for the execution that it is about.
func checkSignalObject(v state.View, row *state.Request) error {
	req, err := entry.ParseSignal(row.Request)
	if err != nil {
		return err
	}
	id := req.ExecutionId
	if req.Action == fleet.SignalStart {
		pending, err := pendingExecution(row)
		if err != nil {
			return err
		}
		id = pending.ID
	}
	object := state.SignalObject(id, req.Action)
	if req.Action != fleet.SignalStart && req.Action != fleet.SignalStop {
		object = answerObject(v, req, row.Proof)
	}
	if row.Object != object {
		return fmt.Errorf("the signal for execution %s is stored as %s", id, row.Object)
	}
	return nil
}

func (r *restorer) loadExecution(row *state.Execution) error {
	if r.step.Execution(row.Key) != nil {
		return errTwice
	}
	if start := r.step.Signal(row.Key, fleet.SignalStart); start != nil {
		pending, err := pendingExecution(start)
		if err != nil {
			return err
		}
		row.Execution = *pending
	}
	known := r.knownExecution(row)
	if row.Record != nil {
		d, err := entry.ParseDerived(row.Record)
		if err != nil {
			return err
		}
		if t := r.step.SigningTrust(d); t == nil || d.Fleet != r.step.fleet || !row.SignedBy(t.Trust) || d.Execution.StartedBy != row.StartedBy {
			return fmt.Errorf("execution %s is not what the voters signed", row.Key)
		}
		// This replica would have seen a record that was signed before its own trust.json or time.
		if unseen := known == nil || known.Sequence != d.Execution.Sequence || string(known.Record) != string(row.Record); unseen && r.old.Trust() != nil &&
			(r.old.Trust().NewerThan(d.Epoch, d.TrustVersion) || d.Stamp+int64(entry.DerivedLife) < r.old.LastStamp()) {
			return fmt.Errorf("execution %s was signed at %s, and this replica has not seen it", row.Key, formatTime(d.Stamp))
		}
		// Hosts order their lists by the stamp at which a rollout ended.
		if e, off := &d.Execution, int64(entry.DerivedLife); e.Type == fleet.AssociationType && !e.Open() && (row.Stamp < d.Stamp-off || row.Stamp > d.Stamp+off) {
			return fmt.Errorf("execution %s did not end when it was signed", row.Key)
		}
		row.Execution = d.Execution
	}
	switch {
	case row.ID == "" || row.ID != row.Key:
		return fmt.Errorf("nobody signed for execution %s", row.Key)
	case known != nil && (row.Sequence < known.Sequence || r.old.StoppedBy(row.ID) != "" && r.step.StoppedBy(row.ID) == ""):
		return fmt.Errorf("execution %s would go back to an earlier state", row.ID)
	}
	for _, denial := range r.old.RequestsBelow(entry.KindSignal, state.SignalObject(row.ID, fleet.SignalDeny)) {
		if known != nil && r.step.Request(denial.Kind, denial.Object) == nil {
			return fmt.Errorf("execution %s was denied, and it says otherwise", row.ID)
		}
	}
	r.step.PutExecution(row)
	return nil
}

// knownExecution returns this replica's row for an execution, or nil. A record that was signed
// well after that row ended is a new run: the old one was retired, and clocks were set back.
func (r *restorer) knownExecution(row *state.Execution) *state.Execution {
	known := r.old.Execution(row.Key)
	if d, err := entry.ParseDerived(row.Record); err == nil && known != nil && !known.Open() && d.Stamp > known.Stamp+int64(entry.DerivedLife) {
		return nil
	}
	return known
}

// derivedCommand returns the row that a derived command had when it was created.
func (r *restorer) derivedCommand(row *fleet.Command) (*fleet.Command, *entry.SendCommandV1, error) {
	e, stored := r.step.Execution(row.Execution), r.step.Request(entry.KindDerive, string(row.ID))
	if e == nil || stored == nil || e.Step(row.ID) == nil {
		return nil, nil, fmt.Errorf("nobody signed for command %s", row.ID)
	}
	sent := &entry.DerivedCommand{Request: stored.Request, Document: r.step.Content(row.Document), Version: row.DocumentVersion, ExecutionSeconds: row.ExecutionSeconds}
	step := e.Step(row.ID)
	if sent.Digest() != step.Digest || stored.Stamp >= step.NotAfter {
		return nil, nil, fmt.Errorf("command %s is not what the voters signed", row.ID)
	}
	req, err := entry.ParseSendCommand(sent.Request)
	if err != nil {
		return nil, nil, err
	}
	c, err := newCommand(sent.Send(row.ID), req, e.Owner, stored.Stamp, row.Targets)
	if err != nil {
		return nil, nil, err
	}
	limitToStep(c, &e.Execution, step)
	return c, req, nil
}

// checkExecutions checks what only the whole state can show.
func (r *restorer) checkExecutions() error {
	s := r.step
	if level := s.Features(); level < entry.WindowLevel && len(s.Executions())+len(s.SigningTrusts()) > 0 {
		return fmt.Errorf("it has executions at feature level %d", level)
	}
	for _, stored := range s.Requests() {
		id, _, _ := strings.Cut(stored.Object, "/")
		if c := s.Command(fleet.CommandID(id)); stored.Kind == entry.KindSignal && s.Execution(id) == nil || stored.Kind == entry.KindDerive && (c == nil || c.Execution == "") {
			return errors.New("it has a request of " + id + ", which is not there")
		}
	}
	for _, c := range s.OpenCommands() {
		if e := s.Execution(c.Execution); e != nil && c.Count(cancelledStates(s.View, e, c)...) > 0 {
			return fmt.Errorf("command %s was cancelled, and it says otherwise", c.ID)
		}
	}
	// Without its newest scheduled run, a window would run again.
	for _, known := range r.old.Executions() {
		version := s.Window(known.Name)
		if known.Type != fleet.WindowType || !known.Scheduled() || s.Execution(known.ID) != nil || version == nil || version.Index > known.Created {
			continue
		}
		if newest := newestScheduled(s.ExecutionsOf(known.Type, known.Name)); newest == nil || newest.Created < known.Created || r.wasOlder(newest, known) {
			return fmt.Errorf("run %s of window %s would be forgotten", known.ID, known.Name)
		}
	}
	return r.checkRollouts()
}

// checkRollouts requires that no association goes back to an earlier revision, or repeats a rollout.
func (r *restorer) checkRollouts() error {
	lost := func(known, e *state.Execution) bool {
		return known != nil && known.Revision != "" && r.step.SourceOf(&known.Execution) != nil && known.Follows(e)
	}
	for _, d := range r.old.Definitions(fleet.AssociationType, "", "", 0) {
		known, now := r.old.Rollouts(d.Name), r.step.Rollouts(d.Name)
		if lost(known.Last, now.Last) || lost(known.Active, now.Active) || lost(known.Open, now.Open) && lost(known.Open, now.Last) {
			return fmt.Errorf("a rollout of association %s would be forgotten", d.Name)
		}
	}
	return nil
}

// wasOlder reports whether this replica knows e as older than other. A row's index is not signed.
func (r *restorer) wasOlder(e, other *state.Execution) bool {
	known := r.knownExecution(e)
	return known != nil && known.Created < other.Created
}
