package recordings

// Hosts report their sessions to the voters, the servers that hold the fleet's state. The audit trail
// gets ordinary sessions from the Raft log, but that log shows neither emergency sessions, which
// bypass the voters, nor logins that a host denied. This file audits those from the hosts' reports.
//
// A host reports a session several times, possibly to different voters. The stage of a report is a
// number that grows as the session opens and ends. To avoid duplicate audit lines, a voter audits
// only what has happened since the highest stage that any voter already has.

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// endingDenied is the ending of a session that the host's login policy refused.
const endingDenied = "denied"

// stageUnknown is the stage of a session of which there is no report. It is below all others.
const stageUnknown = 0

// acceptFromHost stores a host's session report, and audits it if necessary.
func (k *Store) acceptFromHost(ctx context.Context, req *rpc.SessionReport) error {
	s := &req.Summary
	if err := k.authorize(req); err != nil {
		return err
	}

	knownStage := k.index.recentStage(s.CommandId)
	isRecordingChunk := s.Emergency && len(req.Sealed) > 0 // such a report only uploads encrypted output
	needsAudit := s.Emergency || s.Ending == endingDenied
	if isRecordingChunk || !needsAudit || knownStage >= stage(s) {
		return k.store(req)
	}

	// Another voter may already have this stage. Search before storing, or the search would find this report.
	since := s.Began - fleet.Instant(searchBack.Seconds())
	found, err := k.List(ctx, &fleet.ListSessionSummariesRequest{Prefix: string(s.CommandId), Since: since, MaxResults: 1})
	if err == nil && len(found.Sessions) > 0 { // if the lookup fails, risk a duplicate audit line rather than lose one
		knownStage = max(knownStage, stage(&found.Sessions[0]))
	}

	if err := k.store(req); err != nil {
		return err
	}
	k.auditNewStages(s, knownStage)
	return nil
}

// auditNewStages audits the start, denial and end of a session, unless voters have seen them
// already. knownStage is the highest stage that they had before.
func (k *Store) auditNewStages(s *fleet.SessionSummary, knownStage int) {
	if s.Emergency && knownStage == stageUnknown {
		k.note(k.activity(s, fleet.AuditSession, fleet.ActionStartSession, fleet.OutcomeSuccess))
	}
	stillOpen := s.Ending == ""
	if stillOpen || knownStage == stageEnded {
		return
	}

	if s.Ending == endingDenied {
		a := k.activity(s, fleet.AuditDenial, fleet.ActionStartSession, fleet.OutcomeDenied)
		a.Detail["Error"] = "LoginPolicy"
		k.note(a)
	}
	if s.Emergency {
		a := k.activity(s, fleet.AuditSession, fleet.ActionEndSession, fleet.OutcomeSuccess)
		a.Detail["Reason"] = s.Ending
		if s.Ending == endingDenied {
			a.Outcome = fleet.OutcomeFailed
		}
		k.note(a)
	}
}

// searchBack is how far before a report's start time to look for other reports of the session.
// Their start times can differ if voters corrected a wrong host clock, so it exceeds the
// longest session.
const searchBack = 3 * day

// activity returns an audit line about a session, which k.note adds to the trail.
func (k *Store) activity(s *fleet.SessionSummary, kind fleet.AuditKind, action, outcome string) fleet.Activity {
	a := fleet.Activity{
		Kind:     kind,
		Action:   action,
		Outcome:  outcome,
		Operator: fleet.OperatorName(s.Operator),
		Address:  s.Source,
		Target:   string(s.CommandId),
		Hosts:    []fleet.AuditHost{{ID: s.InstanceId, Name: s.Name}},
		Detail: map[string]string{
			"RunAs":     s.RunAs(),
			"Requested": time.Unix(0, s.Began.Nanos()).UTC().Format(fleet.AuditTimeLayout),
		},
	}

	if s.Emergency {
		a.Detail["Emergency"] = "true"
		a.Detail["Comment"] = s.Reason
	} else if l := k.host.Store().LeaseNamed(a.Operator, s.Began.Nanos()); l != nil {
		a.Parent = l.Parent
	}
	if s.Personal {
		a.Detail["Account"] = s.User
	}
	if s.Person != s.Operator {
		a.SetDetail(fleet.DetailPerson, s.Person)
	}
	a.SetDetail(fleet.DetailClaimedAddress, s.ClaimedAddress)
	return a
}

// recentStage returns the stage of a session that this voter stored recently, or stageUnknown.
func (x *index) recentStage(id fleet.CommandID) int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.recent[id]
}
