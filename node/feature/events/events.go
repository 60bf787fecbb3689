// Package events renders lines of the audit trail as events in EventBridge's envelope, and
// observes what the log does not record: lost hosts and status warnings.
package events

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/unsealed"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Sources of events.
const (
	SourceSSM   = "aws.ssm"
	SourceFleet = "fleet"
)

// Detail types that SSM does not have.
const (
	TypeHost    = "Host State Change"
	TypeWarning = "Status Warning"
	TypeSession = "Session State Change"
	TypeRollout = "Rollout State Change"
	TypeTest    = "Test Notification"
	TypeAudit   = "Audit Record"

	TypeHeartbeat   = "Heartbeat"
	TypePatchReport = "Patch Report"
	TypeUpcoming    = "Upcoming Maintenance Window"
)

// LabelsKey is the key of a host's labels in the detail of an event.
const LabelsKey = "labels"

// The account and region are those of the ARNs that applications get for parameters.
const (
	account = ssm.Account
	region  = ssm.Region
)

// Event is an event with its origin.
type Event struct {
	fleet.Event
	Record *fleet.AuditRecord // shared by the events of a line
	Host   fleet.NodeID       // set if it concerns one host
}

// Line is a parsed line of the audit trail. For a reader with limited permissions, hidden
// hosts are removed from Record before the events are rendered. That does not change the event
// IDs.
type Line struct {
	Record *fleet.AuditRecord
	Sees   func(fleet.NodeID) bool // if set, the labels of other hosts are left out

	// ReadsRuns, if set, decides whether events include the reason why an association failed on a host.
	ReadsRuns func(association string, version uint32, host fleet.NodeID) bool

	// OmitCauses leaves out that reason, and where to find it, for every reader.
	OmitCauses bool

	view state.View
	hash fleet.Digest
}

// Parse decodes a line. The view supplies what a line does not hold, such as labels.
func Parse(v state.View, line []byte) (Line, error) {
	l := Line{Record: &fleet.AuditRecord{}, view: v, hash: fleet.Sum(line)}
	if err := json.Unmarshal(line, l.Record); err != nil {
		return l, fmt.Errorf("invalid audit line: %w", err)
	}
	if l.redactsInput() {
		unsealed.RedactRecord(l.Record)
	}
	return l, nil
}

// redactsInput reports whether events leave out unsealed input. They do for every reader, as soon as
// all voters can: an event can start a runbook, so voters must derive the same one.
func (l Line) redactsInput() bool { return l.view.Features() >= entry.Level9 }

// All returns the line's changes, followed by its audit record.
func (l Line) All() []Event { return append(l.Changes(), l.Audit()...) }

// Subject is what the events of a line are about. It decides who may read them.
type Subject int

// Subjects.
const (
	AboutNothing Subject = iota
	AboutCommand
	AboutSession
	AboutExecution // a run of a window or runbook, a rollout, or a request for access
	AboutWindow
	AboutParameter
	AboutHost
	AboutCompliance
	AboutWarning
	AboutPatchRun
	AboutUpcoming
)

// committed lists the actions that every voter derives from the log. If a single voter reports
// one of these actions, the line is a denial or an unverified claim, and produces no change
// event.
var committed = map[string]Subject{
	actionSend:               AboutCommand,
	fleet.ActionHostResult:   AboutCommand,
	fleet.ActionEndCommand:   AboutCommand,
	fleet.ActionStartSession: AboutSession,
	fleet.ActionEndSession:   AboutSession,
	fleet.ActionExecution:    AboutExecution,
	fleet.ActionStep:         AboutExecution,
	"DefineWindow":           AboutWindow,
	"DefineParameter":        AboutParameter,
	fleet.ActionJoin:         AboutHost,
	fleet.ActionLeave:        AboutHost,
	actionRemove:             AboutHost,
}

// observed lists the actions that the leader reports.
var observed = map[string]Subject{
	fleet.ActionHostLost:       AboutHost,
	fleet.ActionHostBack:       AboutHost,
	fleet.ActionWarning:        AboutWarning,
	fleet.ActionWarningCleared: AboutWarning,
	fleet.ActionCompliance:     AboutCompliance,
	fleet.ActionAssociation:    AboutCompliance,
	fleet.ActionPatchReport:    AboutPatchRun,
	fleet.ActionWindowUpcoming: AboutUpcoming,

	fleet.ActionParameterPolicy: AboutParameter,
}

// Subject returns what the line is about.
func (l Line) Subject() Subject {
	switch r := l.Record; {
	case r.Voter == "":
		return committed[r.Action]
	case r.Kind == fleet.AuditEvent:
		return observed[r.Action]
	case r.Kind == fleet.AuditSession && committed[r.Action] == AboutSession: // an emergency session has no command
		return AboutSession
	}
	return AboutNothing
}

// Changes returns the events of a line other than its audit record.
func (l Line) Changes() []Event {
	switch l.Subject() {
	case AboutCommand:
		return l.commandEvents()
	case AboutSession:
		return l.sessionEvents()
	case AboutExecution:
		return append(l.executionEvents(), l.approvalEvents()...)
	case AboutWindow:
		return l.windowEvents()
	case AboutParameter:
		return append(l.parameterEvents(), l.policyEvents()...)
	case AboutHost:
		return l.hostEvents()
	case AboutCompliance:
		return l.complianceEvents()
	case AboutWarning:
		return l.warningEvents()
	case AboutPatchRun:
		return l.patchReportEvents()
	case AboutUpcoming:
		return l.upcomingEvents()
	}
	return nil
}

// Audit returns the line itself as an event, unless it only reports a result or an observation.
func (l Line) Audit() []Event {
	r := l.Record
	if r.Kind == fleet.AuditEvent {
		return nil
	}

	who := prefixed("by ", string(r.Operator))
	if r.Action == fleet.ActionLogin && who == "" { // a denied login has no operator name
		who = prefixed("as user ", cut(r.Detail["User"]))
	}
	summary := join(" ", r.Action, cut(r.Target), who, prefixed("from ", r.Address))
	if r.Count > 1 {
		summary += fmt.Sprintf(", %d times", r.Count)
	}
	summary = formatSummary(summary, r.Outcome, "")

	d := detail{"record": r}
	host, _, _ := net.SplitHostPort(r.Address) // a line that counts several requests can lack the port
	if ip, err := netip.ParseAddr(cmp.Or(host, r.Address)); err == nil {
		d["source-ip"] = ip.Unmap().WithZone("").String()
	}

	if len(r.Hosts) == 1 {
		return []Event{l.hostEvent(r.Hosts[0], SourceFleet, TypeAudit, summary, false, hostARNs(r.Hosts), d)}
	}
	return []Event{l.event(SourceFleet, TypeAudit, summary, false, hostARNs(r.Hosts), d)}
}

// Test returns the event that tests a notification's sink.
func Test(fleetID fleet.ID, id, notification string, now time.Time) fleet.Event {
	summary := fmt.Sprintf("This is a test of notification %s in fleet %s.", notification, fleetID)
	return envelope(id, SourceFleet, TypeTest, now, nil, detail{
		"notification": notification, "fleet-id": string(fleetID), fleet.EventSummary: summary, fleet.EventFailure: false,
	})
}

type detail = map[string]any

func envelope(id, source, detailType string, at time.Time, resources []string, d detail) fleet.Event {
	return fleet.Event{
		Version:    "0",
		ID:         id,
		DetailType: detailType,
		Source:     source,
		Account:    account,
		Region:     region,
		Time:       at.UTC().Format(time.RFC3339),
		Resources:  append([]string{}, resources...), // never null in JSON
		Detail:     d,
	}
}

// event returns an event of the line. A line has at most one of each type, or one per host.
func (l Line) event(source, detailType, summary string, failure bool, resources []string, d detail) Event {
	if d[fleet.EventHostName] == nil { // otherwise hostEvent has named its host
		l.nameHosts(d, l.Record.Hosts...)
	}
	d[fleet.EventSummary] = summary
	d[fleet.EventFailure] = failure

	at, _ := time.Parse(fleet.AuditTimeLayout, l.Record.Time) // the state machine formatted it
	return Event{Event: envelope(l.id(detailType), source, detailType, at, resources, d), Record: l.Record}
}

// hostEvent returns an event about one host, with its name and current labels.
func (l Line) hostEvent(h fleet.AuditHost, source, detailType, summary string, failure bool, resources []string, d detail) Event {
	labels := detail{}
	for key, value := range l.labels(h.ID) {
		labels[key] = value
	}
	d[fleet.EventHostName] = h.Name
	d[LabelsKey] = labels
	l.nameHosts(d, h)

	e := l.event(source, detailType, summary, failure, resources, d)
	e.ID = l.id(detailType + "/" + string(h.ID))
	e.Host = h.ID
	return e
}

// nameHosts adds the keys by which one pattern selects hosts in all types of events. It skips
// hosts without an ID, which are hidden.
func (l Line) nameHosts(d detail, hosts ...fleet.AuditHost) {
	names := []any{}
	labels := detail{} // the distinct values of each key
	for _, h := range hosts {
		if h.ID == "" {
			continue
		}
		names = append(names, h.Name)
		for key, value := range l.labels(h.ID) {
			if values, _ := labels[key].([]any); !slices.Contains(values, any(value)) {
				labels[key] = append(values, value)
			}
		}
	}

	if len(names) > 0 {
		d["host-names"] = names
		d["host-labels"] = labels
	}
}

func (l Line) labels(id fleet.NodeID) map[string]string {
	if l.Sees != nil && !l.Sees(id) {
		return nil
	}
	if n := l.view.Node(id); n != nil {
		return n.Labels
	}
	if r := l.view.Removal(id); r != nil {
		return r.Node.Labels
	}
	return nil
}

// id identifies an event by its line and its position in it.
func (l Line) id(position string) string { return fleet.DerivedID(l.hash.String(), position) }

// number returns a count of the line's detail, or 0.
func (l Line) number(key string) int {
	n, _ := strconv.Atoi(l.Record.Detail[key])
	return n
}

// arn returns the ARN of an SSM resource such as "document/NAME".
func arn(resource string) string { return ssm.ARN(resource) }

// hostARN is the ARN of a host that is not an EC2 instance.
func hostARN(id fleet.NodeID) string { return arn("managed-instance/" + string(id)) }

func hostARNs(hosts []fleet.AuditHost) (arns []string) {
	for _, h := range hosts {
		arns = append(arns, hostARN(h.ID))
	}
	return arns
}
