package runbook

// This file defines which events can start a run. node/feature/triggers enforces it.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/eventpattern"
)

// FleetKeys are the keys of an event's detail whose values neither a host nor a single voter
// can control. A command's parameters and comment are excluded because they can contain host
// output. Host names are excluded because a name can imitate another host's ID.
var FleetKeys = strings.Fields(`
	Action Definition DefinitionVersion ExecutedBy ExecutionId Status StepName
	approvers association-id association-name association-version command-id compliance-status compliance-type description
	detailed-status document-name document-version execution-id failure host-labels instance-id
	labels name operation operator parent-execution-id requester resource-id resource-type role rule session-id severity
	status status-details task-execution-id task-name type user window-execution-id window-id window-name`)

// eventPath returns the keys with which a valid selector begins.
func eventPath(selector string) (path []string) {
	steps, _ := parseSelector(selector)
	for _, step := range steps[:min(len(steps), 3)] { // event keys are known only three levels deep
		if step.deep || len(step.keys) != 1 {
			break
		}
		path = append(path, step.keys[0])
	}
	return path
}

// triggerOrigin returns the most trusted origin that a value of a trigger's parameter can have.
func triggerOrigin(text string) Origin {
	if !selectsFromEvent(text) {
		return fleet.FromPerson
	}
	path := eventPath(text)
	if len(path) > 1 && path[0] == "detail" && !slices.Contains(FleetKeys, path[1]) {
		return fleet.FromHost
	}
	return fleet.FromFleet
}

// TriggerWarning explains why a pattern cannot start the runs that its author expects, or returns "".
func TriggerWarning(p *eventpattern.Pattern) string {
	const auditRecord = "Audit Record"
	type sample struct{ source, detailType, auditKind string }

	// The types that only one voter reports.
	reported := []sample{
		{"fleet", "Status Warning", ""},
		{"fleet", "Test Notification", ""},
		{"fleet", auditRecord, string(fleet.AuditDenial)},
		{"fleet", auditRecord, string(fleet.AuditRead)},
	}

	// A sample of event types that can start a run. A pattern that also matches one of these needs
	// no warning about the types above.
	others := []sample{
		{"fleet", "Host State Change", ""},
		{"fleet", "Session State Change", ""},
		{"fleet", "Rollout State Change", ""},
		{"fleet", auditRecord, string(fleet.AuditChange)},
		{"fleet", auditRecord, string(fleet.AuditSession)},
		{"aws.ssm", "EC2 Command Status-change Notification", ""},
		{"aws.ssm", "EC2 Command Invocation Status-change Notification", ""},
		{"aws.ssm", "Configuration Compliance State Change", ""},
		{"aws.ssm", "Parameter Store Change", ""},
	}

	allows := func(s sample) bool {
		return p.MayMatch(map[string]any{
			"source":      s.source,
			"detail-type": s.detailType,
			"detail":      map[string]any{"record": map[string]any{"Kind": s.auditKind}},
		})
	}
	switch {
	case slices.ContainsFunc(reported, allows) && !slices.ContainsFunc(others, allows):
		return "status warnings, denials and reads never start a run, because only one voter reports them; send them to a notification instead"
	case slices.Contains(p.Fields("detail"), "source-ip"), slices.Contains(p.Fields("detail", "record"), "Address"):
		return "a trigger does not see a client's address, because only one voter reports it; match on the operator instead"
	}
	return ""
}
