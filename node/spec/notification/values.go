package notification

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"fleet/node/spec/eventpattern"
	"fleet/node/spec/nodeset"
)

// EventType has the values that the events of one detail type can have.
type EventType struct {
	Name, Source string
	StatusKey    string // in "detail"; empty if there is no status
	Statuses     string // separated by spaces
}

const (
	commandStatuses   = "Pending InProgress Delayed Success Failed TimedOut Cancelling Cancelled"
	executionStatuses = "Pending InProgress Waiting Success Failed TimedOut Cancelled Skipped Missed Incomplete"
	windowStatuses    = "PENDING IN_PROGRESS SUCCESS FAILED TIMED_OUT CANCELLED SKIPPED_OVERLAPPING"
)

// EventTypes lists every detail type. A test in node/feature/events compares them with the events.
var EventTypes = []EventType{
	{"EC2 Command Status-change Notification", "aws.ssm", "status", commandStatuses},
	{"EC2 Command Invocation Status-change Notification", "aws.ssm", "status", commandStatuses},
	{"Maintenance Window State-change Notification", "aws.ssm", "status", "ENABLED DISABLED"},
	{"Maintenance Window Execution State-change Notification", "aws.ssm", "status", windowStatuses},
	{"Maintenance Window Task Execution State-change Notification", "aws.ssm", "status", windowStatuses},
	{"EC2 Automation Execution Status-change Notification", "aws.ssm", "Status", executionStatuses},
	{"EC2 Automation Step Status-change Notification", "aws.ssm", "Status", executionStatuses},
	{"EC2 State Manager Association State Change", "aws.ssm", "status", "Pending Success Failed Skipped"},
	{"EC2 State Manager Instance Association State Change", "aws.ssm", "status", "Success Failed"},
	{"Configuration Compliance State Change", "aws.ssm", "compliance-status", "compliant non_compliant"},
	{"Parameter Store Change", "aws.ssm", "operation", "Create Update Delete LabelParameterVersion"},
	{"Parameter Store Policy Action", "aws.ssm", "policy-type", "Expiration ExpirationNotification NoChangeNotification"},
	{"Security Hub Findings - Imported", "aws.securityhub", "", ""},
	{"Host State Change", "fleet", "status", "Lost Back Joined Left Removed"},
	{"Status Warning", "fleet", "status", "Raised Cleared"},
	{"Session State Change", "fleet", "status", "Started Ended"},
	{"Rollout State Change", "fleet", "status", executionStatuses},
	{"Approval Request", "fleet", "", ""},
	{"Access Request State Change", "fleet", "status", executionStatuses},
	{"Patch Report", "fleet", "", ""},
	{"Upcoming Maintenance Window", "fleet", "", ""},
	{"Heartbeat", "fleet", "", ""},
	{"Audit Record", "fleet", "", ""},
	{"Test Notification", "fleet", "", ""},
}

// PresetsByType returns one list per event detail type that pattern can match. Each list names
// the presets that can also match that type. The pattern must be valid.
func PresetsByType(pattern string) (all [][]string) {
	p, err := eventpattern.Parse([]byte(pattern))
	if err != nil {
		return nil
	}

	for _, t := range EventTypes {
		if p.MayMatch(map[string]any{"source": t.Source, "detail-type": t.Name}) {
			all = append(all, presetsOf()[t.Name])
		}
	}
	return all
}

// presetsOf maps each detail type to the names of the presets that can match it.
var presetsOf = sync.OnceValue(func() map[string][]string {
	names := map[string][]string{}
	for _, preset := range Presets {
		p, err := eventpattern.Parse([]byte(preset.Pattern))
		if err != nil {
			continue
		}
		for _, t := range EventTypes {
			if p.MayMatch(map[string]any{"detail-type": t.Name}) {
				names[t.Name] = append(names[t.Name], preset.Name)
			}
		}
	}
	return names
})

// valueNotes returns warnings for the detail types, sources and statuses in p that can never
// match an event. For example, a pattern for "Host State Change" cannot match the status "Failed".
func valueNotes(p *eventpattern.Pattern) []string {
	// The values of all event types.
	var names, statusKeys []string
	// The values of only the types that the pattern selects.
	var sources []string
	statuses := map[string][]string{} // by status key

	for _, t := range EventTypes {
		names = append(names, t.Name)
		statusKeys = append(statusKeys, t.StatusKey)
		if p.MayMatch(map[string]any{"detail-type": t.Name}) {
			sources = append(sources, t.Source)
			statuses[t.StatusKey] = append(statuses[t.StatusKey], strings.Fields(t.Statuses)...)
		}
	}

	notes := unknownValueNotes(p, "event", names, "detail-type")
	if len(sources) == 0 { // no type of event matches, so every other value would be reported too
		return notes
	}

	notes = append(notes, unknownValueNotes(p, "selected event", sources, "source")...)
	for _, key := range p.Fields("detail") {
		if key != "" && slices.Contains(statusKeys, key) {
			notes = append(notes, unknownValueNotes(p, "selected event", statuses[key], "detail", key)...)
		}
	}
	return notes
}

// unknownValueNotes returns a warning for each value of a field in p that is not in known. The
// field's path is key and then subkeys. subject is what the warning calls an event.
func unknownValueNotes(p *eventpattern.Pattern, subject string, known []string, key string, subkeys ...string) (notes []string) {
	field := strings.Join(append([]string{key}, subkeys...), ".")
	for _, text := range p.Texts(key, subkeys...) {
		if !slices.Contains(known, text) {
			notes = append(notes, fmt.Sprintf("no %s has the value %.64q in %q; %s", subject, text, field, valueHint(known, text)))
		}
	}
	return notes
}

// valueHint suggests what to write instead of text. It prefers a value that differs only in case.
func valueHint(known []string, text string) string {
	const maxListed = 10

	known = slices.Compact(slices.Sorted(slices.Values(known)))
	near := nodeset.Nearest(known, text)
	if i := slices.IndexFunc(known, func(k string) bool { return strings.EqualFold(k, text) }); i >= 0 {
		near = known[i]
	}

	switch {
	case near != "":
		return fmt.Sprintf("did you mean %q?", near)
	case len(known) == 0:
		return "these events have no such field"
	case len(known) > maxListed:
		return "see the values with: fleet event ls -o json"
	}
	return "expected " + strings.Join(known, ", ")
}
