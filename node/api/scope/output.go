package scope

// Output can contain anything that a command's account can read on a host, so seeing a command is not
// enough to read it. It is for the command's sender, for anyone who may send the same command to that
// host now, and for holders of ReplaySession on that host and account.
//
// This file has that rule. outputassociations.go and outputruns.go apply it to associations and runbooks.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// An outputTest reports whether the caller may read what a command printed on a host.
type outputTest func(fleet.NodeID) bool

func onAllHosts(fleet.NodeID) bool { return true }
func onNoHost(fleet.NodeID) bool   { return false }

// OutputReader returns Scope.ReadsOutput for a principal. It is not safe for concurrent use.
func OutputReader(store *state.Store, by *fleet.Operator) func(*fleet.Command, fleet.NodeID) bool {
	return New(store, by).ReadsOutput
}

// ReadsAllOutput reports whether no output is hidden from the caller.
func (s *Scope) ReadsAllOutput() bool { return s.allOutput }

// readsAllOutput reports whether permissions cover every document, account and host. A request with
// empty fields is allowed only by a permission without limits.
func readsAllOutput(may *policy.Permissions) bool {
	sendsAnything := may.Allows(policy.Request{Operation: policy.SendCommand}) && may.Allows(policy.Request{Operation: policy.ReadParameters})
	return sendsAnything || may.Allows(policy.Request{Operation: policy.ReplaySession})
}

// ReadsOutput reports whether the caller may read what a command printed on a host. It does not check
// that the command is visible.
func (s *Scope) ReadsOutput(cmd *fleet.Command, id fleet.NodeID) bool {
	if s.allOutput {
		return true
	}

	test := s.outputTests[cmd.ID]
	if test == nil {
		test = s.commandOutputTest(cmd)
		s.outputTests[cmd.ID] = test
	}
	return test(id)
}

func (s *Scope) commandOutputTest(cmd *fleet.Command) outputTest {
	switch {
	case s.By == nil:
		return onNoHost
	case cmd.DocumentName == entry.SessionDocument:
		return onAllHosts // it prints only fleet's own list of the session's events
	case s.Sent(cmd):
		return onAllHosts
	}

	return s.requestOutputTest(&entry.SendCommandV1{
		DocumentName: cmd.DocumentName,
		DocumentHash: cmd.Document.String(),
		Parameters:   parametersOf(cmd),
		RunAs:        cmd.RunAs,
	})
}

func parametersOf(cmd *fleet.Command) map[string][]string {
	var parameters wire.StringMap
	_ = wire.Unmarshal(cmd.Parameters, &parameters) // fails only if there are none
	return parameters
}

// requestOutputTest returns the test for a caller who did not send the request.
func (s *Scope) requestOutputTest(req *entry.SendCommandV1) outputTest {
	need := req.Permission()
	replays := s.HostTest(policy.Request{Operation: policy.ReplaySession, Account: need.Account})

	// Permission to run the command covers its dry run, so a role does not have to list that marker.
	need.Parameters = maps.Clone(need.Parameters)
	delete(need.Parameters, document.DryRunOnly)
	sends := s.HostTest(need)
	readsParameters := s.readsCarriedParameters(req.Parameters)

	return func(id fleet.NodeID) bool {
		n := s.Row(id)
		return replays(n) || (readsParameters && sends(n))
	}
}

// readsCarriedParameters reports whether the caller may use the stored parameters that a command refers
// to, such as its secrets.
func (s *Scope) readsCarriedParameters(parameters map[string][]string) bool {
	for _, carried := range parameters[policy.CarriedParameters] {
		reference, _, _ := strings.Cut(carried, "\n")
		name, _ := fleet.CutSelector(reference)
		if s.Store.Newest(definition.Parameter, name) == nil && s.seesOtherSpelling(name) {
			continue
		}
		if !s.SeesDefinition(definition.Parameter, name) {
			return false
		}
	}
	return true
}

// HiddenOutputs returns the visible targets of a command whose output the caller may not read.
func (s *Scope) HiddenOutputs(p *Portion) (hidden []fleet.NodeID) {
	if s.allOutput {
		return nil
	}
	for _, id := range p.Targets {
		if !s.ReadsOutput(p.Command, id) {
			hidden = append(hidden, id)
		}
	}
	return hidden
}

// HidesReason reports whether the reason of a host's result is hidden with its output. details is the
// result's StatusDetails.
func (s *Scope) HidesReason(cmd *fleet.Command, id fleet.NodeID, details string) bool {
	return endedByHost(details) && !s.ReadsOutput(cmd, id) && reasonsQuoteOutput(cmd)
}

// endedByHost reports whether a result with these StatusDetails can have the reason of a step.
func endedByHost(details string) bool {
	states := []fleet.InvocationState{fleet.Success, fleet.Failed, fleet.ExecutionTimedOut, fleet.Cancelled}
	return slices.ContainsFunc(states, func(s fleet.InvocationState) bool { return s.Details() == details })
}

// reasonsQuoteOutput reports whether the reasons of a command's results can quote what it printed, as in
// "the validate command exited with code 1: LINE".
func reasonsQuoteOutput(cmd *fleet.Command) bool {
	if !hasPlainReasons(cmd.DocumentName) {
		return true
	}
	_, hasHooks := parametersOf(cmd)[document.Hooks]
	return hasHooks
}

// hasPlainReasons reports whether a document's reasons are for every reader. Those of scripts and sessions
// have only fleet's own words, and those of patching are part of the inventory.
func hasPlainReasons(name string) bool {
	switch name {
	case "Fleet-RunShellScript", "AWS-RunShellScript", "AWS-RunPowerShellScript", entry.SessionDocument:
		return true
	}
	return document.Patches(name)
}

// HideOutput replaces the texts of an audit record that can quote output that the caller may not read.
// It reports whether it has changed the record.
func (s *Scope) HideOutput(r *fleet.AuditRecord) (changed bool) {
	if s.allOutput {
		return false
	}

	if r.Detail["Reason"] != "" && s.hidesRecordReason(r) {
		r.Detail["Reason"] = fleet.HiddenOutput
		changed = true
	}
	if len(r.Parameters) > 0 && s.hidesRecordParameters(r) {
		for name := range r.Parameters {
			r.Parameters[name] = fleet.HiddenOutput
		}
		changed = true
	}
	return changed
}

func (s *Scope) hidesRecordReason(r *fleet.AuditRecord) bool {
	switch r.Action {
	case fleet.ActionHostResult:
		return s.hidesResultReason(r)
	case fleet.ActionExecution, fleet.ActionStep:
		return s.hidesExecutionReason(r)
	case fleet.ActionPatchReport:
		e := s.Store.Execution(r.Target)
		return e != nil && s.hidesRunReason(e)
	}
	return false
}

// hidesResultReason is HidesReason for a record, which has one reason for all of its hosts.
func (s *Scope) hidesResultReason(r *fleet.AuditRecord) bool {
	details := r.Detail["StatusDetails"]
	if cmd := s.Store.Command(fleet.CommandID(r.Target)); cmd != nil {
		return !slices.ContainsFunc(r.Hosts, func(h fleet.AuditHost) bool { return !s.HidesReason(cmd, h.ID, details) })
	}

	mayHaveHooks := r.Detail["Execution"] != ""
	quotes := mayHaveHooks || !hasPlainReasons(r.Detail["Document"])
	return quotes && endedByHost(details) && !s.readsPrunedOutput(r)
}

// readsPrunedOutput is ReadsOutput for the record of a command that is no longer stored. Its content is
// unknown, so only a permission to send any document counts.
func (s *Scope) readsPrunedOutput(r *fleet.AuditRecord) bool {
	if s.callerSent(nil, r) {
		return true
	}
	reads := s.requestOutputTest(&entry.SendCommandV1{RunAs: r.Detail["RunAs"]})
	return slices.ContainsFunc(r.Hosts, func(h fleet.AuditHost) bool { return reads(h.ID) })
}
