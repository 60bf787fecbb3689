package triggers

// An event can start a runbook, so a single compromised voter must not be able to invent one. Each
// voter therefore requires evidence, which depends on the source of the event's audit line:
//
//   - A committed change needs none: its signatures were verified when the log entry was applied.
//   - The result of a command or execution needs the hosts' signatures, because the leader alone
//     can write a failure to the log.
//   - A "note", which one voter reported, must match what this voter saw itself. witness.go
//     collects those observations in Triggers.hosts and Triggers.findings.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/command/engine"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/findingspec"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// errNever marks a permanent rejection of an event, which is not retried.
var errNever = errors.New("the event cannot start a run")

// errPermanent returns a permanent rejection with a reason.
func errPermanent(format string, args ...any) error {
	return fleet.Errorf(fleet.Denied, "%w: %s", errNever, fmt.Sprintf(format, args...))
}

// confirm returns nil if an event may start a run.
func (t *Triggers) confirm(ctx context.Context, v state.View, e *events.Event) error {
	r := e.Record
	if t.host.Stamp().Sub(timeOf(r)) > maxAge {
		return errPermanent("it is older than %s", maxAge)
	}
	if isNote := r.Voter != ""; isNote {
		return t.confirmNote(ctx, v, e)
	}

	executionID := r.Detail["Execution"]
	execution := v.Execution(executionID)
	switch {
	case executionID != "" && execution == nil:
		return errPermanent("its execution is no longer stored")
	case execution != nil && execution.Run != nil && execution.Run.Event != "": // triggers could otherwise loop
		return errPermanent("it was caused by a run that a trigger started")
	}

	switch r.Action {
	case fleet.ActionExecution, fleet.ActionStep:
		return t.confirmExecution(v, execution)
	case fleet.ActionHostResult, fleet.ActionEndCommand, fleet.ActionEndSession:
		return t.confirmCommand(v, fleet.CommandID(r.Target), e)
	}
	return nil // Apply verified the signature of an operator, a host or k voters
}

// confirmCommand checks the result on the event's host, or else on all hosts of its command.
func (t *Triggers) confirmCommand(v state.View, id fleet.CommandID, e *events.Event) error {
	c := v.Command(id)
	if c == nil || c.History != nil {
		return errPermanent("the results of command %s are no longer stored", id)
	}
	if index, ok := state.TargetIndex(c, e.Host); ok {
		return t.confirmResult(v, c, v.Invocation(id, index))
	}

	_, maxErrors := c.Limits()
	cancelled := cancelRequested(v, c)
	for _, row := range v.Invocations(id) {
		overMaxErrors := row.State == fleet.Terminated && c.Failures() > maxErrors
		cancelledOnRequest := row.State == fleet.Cancelled && cancelled
		if overMaxErrors || cancelledOnRequest {
			continue // these states need no evidence from the host
		}
		if err := t.confirmResult(v, c, &row); err != nil {
			return err
		}
	}
	return nil
}

// confirmExecution verifies the host results of an execution and its child runs. The k
// signatures on its status are not enough, because the signers accept any failure that the
// leader writes to the log.
func (t *Triggers) confirmExecution(v state.View, e *state.Execution) error {
	if e == nil {
		return nil
	}
	for i := range e.Steps {
		step := &e.Steps[i]
		if step.Children != nil {
			for child := range step.Children.Count {
				childRun := v.Execution(fleet.ChildID(e.ID, i, child))
				if err := t.confirmExecution(v, childRun); err != nil {
					return err
				}
			}
		}
		if err := t.confirmStep(v, step); err != nil {
			return err
		}
	}
	return nil
}

// confirmStep verifies the final host results of a step's command, if it has one.
func (t *Triggers) confirmStep(v state.View, step *fleet.ExecutionStep) error {
	if step.Command == "" {
		return nil
	}
	c := v.Command(step.Command)
	if c == nil || c.History != nil { // History is set once the results are archived
		return errPermanent("the results of command %s are no longer stored", step.Command)
	}

	// A step can fail although its host succeeded, for example if the output cannot be fetched.
	// No host has signed such a failure.
	unsuccessful := len(c.Targets) - c.Count(fleet.Success)
	if step.Counts.Failed > unsuccessful || fleet.OutputLost.In(step.Reason) {
		return errPermanent("only the leader disputes a successful result of command %s", c.ID)
	}

	for _, row := range v.Invocations(c.ID) {
		if !row.State.Final() || engine.EvidenceOf(v, c, &row) == engine.NeverStarted {
			continue
		}
		if err := t.confirmResult(v, c, &row); err != nil {
			return err
		}
	}
	return nil
}

// confirmResult requires the host's signature, unless this voter also saw the host offline.
func (t *Triggers) confirmResult(v state.View, c *fleet.Command, row *fleet.Invocation) error {
	host := c.Targets[row.Index]
	switch engine.EvidenceOf(v, c, row) {
	case engine.Signed:
		if row.State == fleet.Cancelled && !cancelRequested(v, c) { // a single compromised voter can make a host cancel
			return errPermanent("command %s was cancelled without a cancel request", c.ID)
		}
		return nil
	case engine.Unreachable:
		seen := t.hosts.get(topic{host: host})
		returnedMeanwhile := seen.status == back && seen.since.UnixNano() >= c.Created
		if seen.status == lost || returnedMeanwhile {
			return nil
		}
		return fleet.Errorf(fleet.Conflict, "this voter has not seen %s offline", v.NodeName(host))
	}
	return errPermanent("%s did not sign its result of command %s", v.NodeName(host), c.ID)
}

// cancelRequested reports whether an operator, or the execution that sent a command, cancelled it.
func cancelRequested(v state.View, c *fleet.Command) bool {
	if e := v.Execution(c.Execution); e != nil {
		if e.Halted || v.StoppedBy(e.ID) != "" {
			return true
		}
		if step := e.Step(c.ID); step != nil && step.Cancelled {
			return true
		}
	}
	return len(v.RequestsBelow(entry.KindCancelCommand, string(c.ID)+"/")) > 0
}

const (
	// How long before or after this voter sees a change another voter's report of it is accepted.
	// reportedLate allows for a flapping host, whose recovery is reported after half an hour.
	reportedEarly = 5 * time.Minute
	reportedLate  = time.Hour
)

// observationFor returns the status that a note claims, and this voter's own observation of the same
// host or finding. claimed is empty if voters do not watch for the note's action.
func (t *Triggers) observationFor(e *events.Event) (claimed string, seen change) {
	r := e.Record
	switch r.Action {
	case fleet.ActionHostLost, fleet.ActionHostBack:
		return r.Action, t.hosts.get(topic{host: e.Host})
	case fleet.ActionCompliance:
		return r.Outcome, t.findings.get(topic{host: e.Host, rule: r.Target})
	case fleet.ActionAssociation:
		return r.Outcome, t.findings.get(topic{host: e.Host, rule: findingspec.AssociationPrefix + r.Target})
	}
	return "", change{}
}

// checkPresenceTimes rejects a note about a lost or returned host that has other text in place of
// a time. These details are not compared with this voter's observation, so only their form is checked.
func checkPresenceTimes(r *fleet.AuditRecord) error {
	if r.Action != fleet.ActionHostLost && r.Action != fleet.ActionHostBack {
		return nil
	}
	for _, key := range []string{"LastSeen", "Since"} {
		if r.Detail[key] == "" {
			continue
		}
		if _, err := time.Parse(time.RFC3339, r.Detail[key]); err != nil {
			return errPermanent("its %s is not a time", key)
		}
	}
	return nil
}

// confirmNote verifies an audit line that a single voter reported. All of its fields are untrusted.
func (t *Triggers) confirmNote(ctx context.Context, v state.View, e *events.Event) error {
	r := e.Record
	if err := checkPresenceTimes(r); err != nil {
		return err
	}
	claimed, seen := t.observationFor(e)
	if claimed == "" || r.Kind != fleet.AuditEvent || v.Node(e.Host) == nil {
		return errPermanent("only one voter reports it")
	}

	// The report must be close in time to seen.since, when this voter saw the change. A report from
	// before seen.before, when the previous status began, is about an earlier change.
	from := seen.since.Add(-reportedEarly)
	if seen.before.After(from) {
		from = seen.before
	}
	at := timeOf(r)
	timely := !at.Before(from) && !at.After(seen.since.Add(reportedLate))

	host := raftfsm.AuditHosts(v, e.Host)[0]
	switch {
	case e.Text(fleet.EventHostName) != host.Name:
		return errPermanent("it uses a different name for host %s", host.Name)
	case seen.status != claimed || !timely:
		return fleet.Errorf(fleet.Conflict, "this voter has not seen that change on %s", host.Name)
	case seen.finding != nil && !recordMatchesFinding(r, seen.finding):
		return fleet.Errorf(fleet.Conflict, "this voter has a different finding for %s", host.Name)
	}

	return t.confirmFirstReport(ctx, v, r, host.ID, seen, from)
}

// confirmFirstReport fails if an audit line between the time from and r has already reported the
// same change on the host. Otherwise one voter could replay a genuine report to start more runs.
func (t *Triggers) confirmFirstReport(
	ctx context.Context, v state.View, r *fleet.AuditRecord, host fleet.NodeID, seen change, from time.Time,
) error {
	head := v.Audit()
	trail := t.host.Trail()
	first := max(trail.Seek(from), trail.DerivedFrom(head.Seq))
	isHost := func(h fleet.AuditHost) bool { return h.ID == host }

	return t.search(ctx, head, first, r.Seq-1, string(host), func(earlier *fleet.AuditRecord) error {
		same := earlier.Action == r.Action
		if seen.finding != nil {
			same = same && earlier.Target == r.Target && earlier.Outcome == r.Outcome
		}
		if same && !timeOf(earlier).Before(from) && slices.ContainsFunc(earlier.Hosts, isHost) {
			return errPermanent("audit line %d has already reported that change", earlier.Seq)
		}
		return nil
	})
}

// recordMatchesFinding reports whether an audit record exactly matches the one that this voter would
// write for a finding.
func recordMatchesFinding(r *fleet.AuditRecord, f *findingspec.Finding) bool {
	own := *r
	own.Activity = f.Activity(findingspec.Status(r.Detail["Previous"]))
	own.Hosts = r.Hosts
	return bytes.Equal(entry.EncodeLine(&own), entry.EncodeLine(r))
}
