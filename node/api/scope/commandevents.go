package scope

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// This file redacts the audit record of a command or session for a caller who may read only some of
// its target hosts. Besides their names, the counts and the outcome must not reveal the other hosts.
//
// For example, a command succeeds on web1 and fails on db1. Its final record has the outcome Failed,
// HostCount 2 and Succeeded 1, and names db1. A caller who may read only web1 gets the outcome
// Success, HostCount 1 and Succeeded 1, and no host name.
//
// The command is stored for less time than its record, so there are three cases:
//
//   - Its result on each host is in the state. The outcome is computed again for the visible hosts.
//   - Those results are archived. The targets are known, but the outcome is inferred from the record.
//   - The command is pruned. Only the hosts that the record names are known.
//
// A Portion is the part of a stored command that the caller may read. Each redact method changes the
// record in place, and reports whether the caller may read what is left.

// redactCommand reduces a record to the visible targets. Once the command is pruned, only the
// hosts that the record names are known, and their number is not.
func (s *Scope) redactCommand(r *fleet.AuditRecord, subject events.Subject) (visible bool) {
	cmd := s.Store.Command(fleet.CommandID(r.Target))
	if s.May.Unlimited(policy.ReadCommands) || s.callerSent(cmd, r) {
		return true
	}

	namedHosts := len(r.Hosts)
	s.removeHiddenHosts(r, subject)

	// These records are only about the hosts that they name.
	if subject == events.AboutSession || r.Action == fleet.ActionHostResult {
		return len(r.Hosts) > 0
	}

	// The others describe the whole command, and name only some of its targets.
	p := s.PortionOf(cmd) // nil if the command is pruned, or has no visible target
	if p == nil && len(r.Hosts) == 0 {
		return false
	}
	delete(r.Detail, "Selectors") // they can reveal hidden hosts and their labels
	if p != nil && !p.HidesTargets() {
		return true
	}
	return s.redactCounts(r, p, namedHosts)
}

// callerSent reports whether the caller sent the command of a record. cmd is nil if it was pruned.
func (s *Scope) callerSent(cmd *fleet.Command, r *fleet.AuditRecord) bool {
	if cmd != nil {
		return s.Sent(cmd)
	}
	requested := cmp.Or(r.Detail["Requested"], r.Time)
	return s.IsCaller(r.Operator, requested) || s.IsCaller(r.Parent, requested)
}

// removeHiddenHosts removes the hosts on which the caller may not read a record's command. A role
// can limit that by the command's document and account, as well as by host.
func (s *Scope) removeHiddenHosts(r *fleet.AuditRecord, subject events.Subject) {
	kind := commandKind{document: r.Detail["Document"], account: policy.Account(r.Detail["RunAs"])}
	if subject == events.AboutSession {
		kind.document = entry.SessionDocument
	}
	readableOn := s.commandTest(kind)
	isHidden := func(h fleet.AuditHost) bool { return !readableOn(h.ID) }
	r.Hosts = slices.DeleteFunc(r.Hosts, isHidden)
}

// redactCounts replaces or removes the counts of a command's record, which may include hidden
// targets. p is nil if the visible targets are unknown. namedHosts is the number of hosts that the
// record named before the hidden ones were removed.
func (s *Scope) redactCounts(r *fleet.AuditRecord, p *Portion, namedHosts int) (visible bool) {
	// Not every record has these counts. A missing one is read as 0.
	total, _ := strconv.Atoi(r.Detail["HostCount"])
	succeeded, _ := strconv.Atoi(r.Detail["Succeeded"])
	delete(r.Detail, "HostCount")
	delete(r.Detail, "Succeeded")

	if r.Action != fleet.ActionEndCommand {
		if p != nil {
			r.Detail["HostCount"] = fmt.Sprint(len(p.Targets))
		}
		return true
	}

	hasInvocations := p != nil && p.Command.History == nil // History is set when they are archived
	if hasInvocations {
		s.recomputeOutcome(r, p)
		return true
	}

	// The final record names the hosts that did not succeed, but at most entry.MaxLineHosts of them.
	namesAllFailures := namedHosts == total-succeeded
	return inferOutcome(r, p, namesAllFailures)
}

// recomputeOutcome sets a command's final status and counts from its results on the visible targets.
func (s *Scope) recomputeOutcome(r *fleet.AuditRecord, p *Portion) {
	rows := p.VisibleRows(s.Store.Invocations(p.Command.ID))
	shown := p.Counted(rows)
	r.Outcome, r.Detail["StatusDetails"] = shown.Status()
	setCounts(r, len(p.Targets), shown.Count(fleet.Success))
}

// inferOutcome sets a command's final status from its record, and reports whether that was possible.
// The record lists visible hosts that did not succeed; namesAllFailures means that none of them is
// missing. p is nil if the visible targets are unknown.
func inferOutcome(r *fleet.AuditRecord, p *Portion, namesAllFailures bool) (known bool) {
	visibleFailures := len(r.Hosts)
	if p != nil && namesAllFailures {
		setCounts(r, len(p.Targets), len(p.Targets)-visibleFailures)
	}

	switch {
	case visibleFailures == 0 && !namesAllFailures:
		return false // the result on the visible targets is unknown
	case visibleFailures == 0:
		r.Outcome = "Success"
	case r.Outcome != "Success" && r.Outcome != "Cancelled":
		// A more specific status could reveal what happened on hidden hosts.
		r.Outcome = "Failed"
	}
	r.Detail["StatusDetails"] = r.Outcome
	return true
}

func setCounts(r *fleet.AuditRecord, total, succeeded int) {
	r.Detail["HostCount"] = fmt.Sprint(total)
	r.Detail["Succeeded"] = fmt.Sprint(succeeded)
}
