package raftfsm

// An execution is work that advances without an operator, such as a run of a maintenance window.
// Operators start, stop and approve it with signed requests called signals.
//
// This file verifies the executions in a snapshot, and their commands. The snapshot may come from
// a compromised voter, so each row is checked in two ways:
//
//   - Against its "record", the state of the execution that the voters last signed. The signers
//     are those of the trust.json version that the record names, even if they or the execution's
//     window have since been removed.
//   - Against this replica's own state, which it must not roll back. That state is r.old, and its
//     rows are called "known". r.step holds the snapshot's rows.

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// loadSigningTrust loads a trust.json version under which voters signed records. trust.json lists
// the voters, and is signed with the fleet's root key. That key can be replaced, so the file also has
// a Succession: the chain of root keys from the fleet's first one to its own signer.
func (r *restorer) loadSigningTrust(row *bytesRow) error {
	if r.step.Trust() == nil {
		return errNoGenesis
	}
	t, err := identity.ParseTrust(row.Bytes, r.step.Fleet().Root)
	if err != nil {
		return err
	}

	// A voter that was once the only one can approve a root key of its own, and use that to sign a
	// trust.json with any voters. Such a key is not in the history of the snapshot's root key.
	firstRoot := r.step.Fleet().Root
	fleetRoots := r.step.Trust().Succession.Keys(firstRoot)
	signingRoot := t.Succession.Key(firstRoot)
	if !slices.Contains(fleetRoots, signingRoot) {
		return fmt.Errorf("trust.json version %d is signed by a root key that the fleet never had", t.Version)
	}

	// Records that are new to this replica must name its trust.json version or a later one, so a
	// former root key or former voters must not be able to forge such a version.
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

	// Approvals, denials and resumes are stored by step and person, and the others once per execution.
	var object string
	switch req.Action {
	case fleet.SignalStart, fleet.SignalStop, fleet.SignalForceStop:
		object = state.SignalObject(id, req.Action)
	default:
		object = answerObject(v, req, row.Proof)
	}
	if row.Object != object {
		return fmt.Errorf("the signal for execution %s is stored as %s", id, row.Object)
	}
	return nil
}

// loadExecution rebuilds an execution from its start request and its last signed record. It needs at
// least one of them: a scheduled run has no start request, and a pending one has no record yet.
func (r *restorer) loadExecution(row *state.Execution) error {
	if r.step.Execution(row.Key) != nil {
		return errDuplicateRow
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
		d, err := r.verifyRecord(row, known)
		if err != nil {
			return err
		}
		restampRecord(d, r.step.TimeResets())
		row.Execution = d.Execution
	}
	if row.ID == "" || row.ID != row.Key {
		return fmt.Errorf("no signed request for execution %s", row.Key)
	}

	if known != nil {
		if err := r.checkProgressKept(row, known); err != nil {
			return err
		}
	}
	r.step.PutExecution(row)
	return nil
}

// verifyRecord verifies and returns the signed record of an execution. known is this replica's
// row for it, or nil.
func (r *restorer) verifyRecord(row, known *state.Execution) (*entry.Derived, error) {
	d, err := entry.ParseDerived(row.Record)
	if err != nil {
		return nil, err
	}
	signers := r.step.SigningTrust(d)
	signed := signers != nil && d.Fleet == r.step.fleet && row.SignedBy(signers.Trust)
	if !signed || d.Execution.StartedBy != row.StartedBy {
		return nil, fmt.Errorf("execution %s does not match the voters' signatures", row.Key)
	}

	alreadyApplied := known != nil && known.Sequence == d.Execution.Sequence && bytes.Equal(known.Record, row.Record)
	if !alreadyApplied && r.isBackdated(d) {
		return nil, fmt.Errorf("execution %s was signed at %s, but this replica never applied it", row.Key, formatTime(d.Stamp))
	}

	// row.Stamp is not signed. It matters if it is the end of an association's rollout, because hosts
	// use that time to order versions of their association lists.
	endsRollout := d.Execution.Type == fleet.AssociationType && !d.Execution.Open()
	validFrom, validUntil := recordValidity(d)
	ended := r.originalStamp(row.Stamp)
	if endsRollout && (ended < validFrom || ended > validUntil) {
		return nil, fmt.Errorf("the end time of execution %s does not match its signed record", row.Key)
	}
	return d, nil
}

// recordValidity returns the period around a record's signing in which the voters can apply it.
func recordValidity(d *entry.Derived) (from, until int64) {
	return d.Stamp - int64(entry.DerivedLife), d.Stamp + int64(entry.DerivedLife)
}

// isBackdated reports whether a record that is new to this replica predates its trust.json or its last
// log entry. If such a record had really been in the log, this replica would have applied it.
func (r *restorer) isBackdated(d *entry.Derived) bool {
	trust := r.old.Trust()
	if trust == nil {
		return false // this replica is empty
	}
	_, validUntil := recordValidity(d)
	return trust.NewerThan(d.Epoch, d.TrustVersion) || validUntil < r.old.LastStamp()
}

// checkProgressKept rejects an execution that lacks a record, stop or denial that this replica has applied.
func (r *restorer) checkProgressKept(row, known *state.Execution) error {
	losesStop := r.old.StoppedBy(row.ID) != "" && r.step.StoppedBy(row.ID) == ""
	losesForceStop := r.old.ForceStopped(row.ID) && !r.step.ForceStopped(row.ID)
	if row.Sequence < known.Sequence || losesStop || losesForceStop {
		return fmt.Errorf("execution %s would be rolled back to an earlier state", row.ID)
	}

	for _, denial := range r.old.RequestsBelow(entry.KindSignal, state.SignalObject(row.ID, fleet.SignalDeny)) {
		if r.step.Request(denial.Kind, denial.Object) == nil {
			return fmt.Errorf("execution %s was denied, but the snapshot omits the denial", row.ID)
		}
	}
	return nil
}

// knownExecution returns this replica's existing row for an execution in a snapshot, or nil.
// It also returns nil if the snapshot's record was signed well after the existing run ended.
// That is a new run with a reused ID, which happens if clocks are set back after the old run
// was deleted.
func (r *restorer) knownExecution(row *state.Execution) *state.Execution {
	known := r.old.Execution(row.Key)
	if known == nil || known.Open() {
		return known
	}

	d, err := entry.ParseDerived(row.Record)
	if err != nil {
		return known // the row has no record yet, or one that verifyRecord rejects
	}
	if reusesID := d.Stamp > known.Stamp+int64(entry.DerivedLife); reusesID {
		return nil
	}
	return known
}

// derivedCommand verifies a command that an execution sent, and returns its row as it was when it was
// created. No operator signed it, so it must match the digest in a step of the execution's record.
func (r *restorer) derivedCommand(row *fleet.Command) (*fleet.Command, *entry.SendCommandV1, error) {
	e := r.step.Execution(row.Execution)
	stored := r.step.Request(entry.KindDerive, string(row.ID))
	if e == nil || stored == nil || e.Step(row.ID) == nil {
		return nil, nil, fmt.Errorf("no signed request for command %s", row.ID)
	}

	sent := &entry.DerivedCommand{
		Request:          stored.Request,
		Document:         r.step.Content(row.Document),
		Version:          row.DocumentVersion,
		ExecutionSeconds: row.ExecutionSeconds,
	}
	step := e.Step(row.ID)
	if sent.Digest() != step.Digest || stored.Stamp >= step.NotAfter {
		return nil, nil, fmt.Errorf("command %s does not match the voters' signatures", row.ID)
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

// checkExecutions checks the execution invariants that span tables.
func (r *restorer) checkExecutions() error {
	s := r.step
	if level := s.Features(); level < entry.Level5 && len(s.Executions())+len(s.SigningTrusts()) > 0 {
		return fmt.Errorf("the snapshot has executions, which feature level %d does not support", level)
	}

	for _, stored := range s.Requests() {
		id, _, _ := strings.Cut(stored.Object, "/") // the ID of the execution or command comes first
		c := s.Command(fleet.CommandID(id))
		lacksExecution := stored.Kind == entry.KindSignal && s.Execution(id) == nil
		lacksCommand := stored.Kind == entry.KindDerive && (c == nil || c.Execution == "")
		if lacksExecution || lacksCommand {
			return errors.New("a stored request refers to " + id + ", which is not in the snapshot")
		}
	}

	// Stopping an execution cancels its commands on hosts in certain states, so none can remain in those.
	for _, c := range s.OpenCommands() {
		e := s.Execution(c.Execution)
		if e == nil {
			continue
		}
		if uncanceled := c.Count(cancelledStates(s.View, e, c)...); uncanceled > 0 {
			return fmt.Errorf("command %s was cancelled, but the snapshot omits the cancellation", c.ID)
		}
	}

	if err := r.checkScheduledRuns(); err != nil {
		return err
	}
	return r.checkRollouts()
}
