package scope

// An association repeats one command, so its runs follow the rule for that command's output (output.go).
// Besides the end of the output, a run has changes, which are lines that it printed, and a reason.

import (
	"fmt"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/association"
	"fleet/node/storedreason"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

type associationVersion struct {
	name    string
	version uint32
}

// ReadsRunOutput reports whether the caller may read what a version of an association printed on a host.
func (s *Scope) ReadsRunOutput(name string, version uint32, id fleet.NodeID) bool {
	if s.allOutput {
		return true
	}

	key := associationVersion{name, version}
	test := s.associationTests[key]
	if test == nil {
		test = s.associationOutputTest(name, version)
		s.associationTests[key] = test
	}
	return test(id)
}

func (s *Scope) associationOutputTest(name string, version uint32) outputTest {
	v, a := s.associationAt(name, version)
	switch {
	case s.By == nil || a == nil:
		return onNoHost
	case s.isOwner(state.OwnerName(v), v.Stamp):
		return onAllHosts
	}

	// If the command is unknown, only a permission to send any document counts.
	send := &entry.SendCommandV1{RunAs: a.RunAs}
	if rollout := s.lastRolloutOf(name, v); rollout != nil {
		if req := engine.RolloutRequest(s.Store.View, rollout); req != nil {
			send.DocumentName, send.DocumentHash, send.Parameters = req.DocumentName, req.DocumentHash, req.Parameters
		}
	}
	return s.requestOutputTest(send)
}

// associationAt returns a version of an association and its content, or nil if it cannot be read.
func (s *Scope) associationAt(name string, version uint32) (*fleet.DefinitionVersion, *fleet.Association) {
	v, err := s.Store.FindVersion(fleet.AssociationType, name, fmt.Sprint(version))
	if err != nil {
		return nil, nil
	}
	a, err := association.Parse(s.Store.DefinedContent(v.Content))
	if err != nil {
		return nil, nil
	}
	return v, a
}

func (s *Scope) lastRolloutOf(name string, v *fleet.DefinitionVersion) (last *state.Execution) {
	for _, e := range s.Store.ExecutionsOf(fleet.AssociationType, name) {
		if e.Source == v.Index && (last == nil || e.Created > last.Created) {
			last = e
		}
	}
	return last
}

// onlyExitCode matches a reason that has no room for output. A run has no other field for its exit code.
var onlyExitCode = lazyregexp.New(`^exit code -?\d+$`)

// RunTexts returns the reason and the changes that a host has reported, as the caller may read them.
func (s *Scope) RunTexts(name string, id fleet.NodeID, r inventorydb.AssociationReport) (reason, changes string) {
	if r.Reason+r.Changes == "" || s.ReadsRunOutput(name, r.Version, id) {
		return r.Reason, r.Changes
	}
	if r.Changes != "" {
		changes = fleet.HiddenOutput
	}
	return HideRunReason(r.Status, r.Reason), changes
}

// HideRunReason returns the reason of an association's run for a caller who may not read its output.
func HideRunReason(status fleet.SyncStatus, reason string) string {
	switch {
	case storedreason.IsDrained(reason):
		return fleet.ReasonDrained + HideRunReason(fleet.SyncFailed, strings.TrimPrefix(reason, fleet.ReasonDrained))
	case status == fleet.SyncUnknown: // the agent explains why there is no result
		return reason
	case reason == "", onlyExitCode.MatchString(reason):
		return reason
	}
	return fleet.HiddenOutput
}
