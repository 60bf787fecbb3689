package triggers

// A note is an audit line that a single voter reported, such as that a host was lost. That voter may
// be compromised. Before a note starts a runbook, this voter checks that it saw the same change at
// about the same time, and that the change has not been reported before.

import (
	"bytes"
	"context"
	"slices"
	"time"

	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/findingspec"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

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

	// This voter can be a second witness only for the events that it watches, on enrolled hosts.
	claimed, seen := t.observationFor(e)
	watched := claimed != "" && r.Kind == fleet.AuditEvent
	if !watched || v.Node(e.Host) == nil {
		return errPermanent("only one voter reports it")
	}

	from, until := reportingPeriod(seen)
	reported := timeOf(r)
	timely := !reported.Before(from) && !reported.After(until)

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

// reportingPeriod returns the period in which other voters may report a change that this one saw.
func reportingPeriod(seen change) (from, until time.Time) {
	from = seen.since.Add(-reportedEarly)
	until = seen.since.Add(reportedLate)

	// A report that predates the previous change cannot be about this one.
	if previousChange := seen.before; previousChange.After(from) {
		from = previousChange
	}
	return from, until
}

// confirmFirstReport fails if an audit line between the time from and r has already reported the
// same change on the host. Otherwise one voter could replay a genuine report to start more runs.
func (t *Triggers) confirmFirstReport(
	ctx context.Context, v state.View, r *fleet.AuditRecord, host fleet.NodeID, seen change, from time.Time,
) error {
	head := v.Audit()
	trail := t.host.Trail()

	// Search only the lines that this voter derived from the log itself.
	first := max(trail.Seek(from), trail.DerivedFrom(head.Seq), v.TimeResets().Line()+1)
	isHost := func(h fleet.AuditHost) bool { return h.ID == host }

	return t.search(ctx, head, first, r.Seq-1, string(host), func(earlier *fleet.AuditRecord) error {
		if earlier.Action != r.Action || timeOf(earlier).Before(from) {
			return nil
		}
		sameRuleAndResult := earlier.Target == r.Target && earlier.Outcome == r.Outcome
		if seen.finding != nil && !sameRuleAndResult {
			return nil
		}
		if slices.ContainsFunc(earlier.Hosts, isHost) {
			return errPermanent("audit line %d has already reported that change", earlier.Seq)
		}
		return nil
	})
}

// recordMatchesFinding reports whether an audit record exactly matches the one that this voter would
// write for a finding.
func recordMatchesFinding(r *fleet.AuditRecord, f *findingspec.Finding) bool {
	// The line's position, its hosts and the previous status are not part of a finding, so they are
	// taken from r.
	own := *r
	own.Activity = f.Activity(findingspec.Status(r.Detail["Previous"]))
	own.Hosts = r.Hosts
	return bytes.Equal(entry.EncodeLine(&own), entry.EncodeLine(r))
}
