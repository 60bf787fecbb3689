package notification

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/eventpattern"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
)

// Preset is a named pattern.
type Preset struct{ Name, Pattern string }

// Presets for patching.
const (
	WindowUpcoming = "window-upcoming"
	PatchReport    = "patch-report"
)

// Heartbeat is the preset that sends an event every minute.
const Heartbeat = "heartbeat"

// Lead returns how long before a window a notification announces it, or 0 if its Lead is invalid.
func Lead(n *fleet.Notification) time.Duration {
	const maxLead = 30 * 24 * time.Hour

	// time.ParseDuration has no unit for days, so they are read as hours and multiplied.
	text := cmp.Or(n.Lead, "24h")
	unit := time.Duration(1)
	if days, ok := strings.CutSuffix(text, "d"); ok {
		text = days + "h"
		unit = 24
	}

	if d, err := time.ParseDuration(text); err == nil && d >= time.Minute && d <= maxLead/unit {
		return d * unit
	}
	return 0
}

// Presets are the values of Notification.On.
var Presets = []Preset{
	{"failure", `{"detail": {"failure": [true]}}`},
	{"command", `{"detail-type": ["EC2 Command Status-change Notification", "Rollout State Change"]}`},
	{"invocation", `{"detail-type": ["EC2 Command Invocation Status-change Notification"]}`},
	{"window", `{"detail-type": [{"prefix": "Maintenance Window "}]}`},
	{WindowUpcoming, `{"detail-type": ["Upcoming Maintenance Window"]}`},
	{PatchReport, `{"detail-type": ["Patch Report"]}`},
	{"runbook", `{"detail-type": ["EC2 Automation Execution Status-change Notification"]}`},
	{"step", `{"detail-type": ["EC2 Automation Step Status-change Notification"]}`},
	{"approval", `{"detail-type": ["Approval Request", "Access Request State Change"]}`},
	{"association", `{"detail-type": [{"prefix": "EC2 State Manager "}]}`},
	{"parameter", `{"detail-type": ["Parameter Store Change", "Parameter Store Policy Action"]}`},
	{"compliance", `{"detail-type": ["Configuration Compliance State Change"]}`},
	{"findings", `{"detail-type": ["Security Hub Findings - Imported"]}`},
	{"host", `{"detail-type": ["Host State Change"]}`},
	{"warning", `{"detail-type": ["Status Warning"]}`},
	{"session", `{"detail-type": ["Session State Change"]}`},
	{"denial", `{"detail-type": ["Audit Record"], "detail": {"record": {"Kind": ["denial"]}}}`},
	{"audit", `{"detail-type": ["Audit Record"]}`},
	{Heartbeat, `{"detail-type": ["Heartbeat"]}`},
	{"all", `{"detail-type": [{"anything-but": ["Audit Record", "EC2 Command Invocation Status-change Notification",
		"EC2 Automation Step Status-change Notification", "Security Hub Findings - Imported", "Upcoming Maintenance Window", "Heartbeat"]}]}`},
}

// PresetNames returns the names of Presets.
func PresetNames() (names []string) {
	for _, p := range Presets {
		names = append(names, p.Name)
	}
	return names
}

// Filter selects the events of a notification. It is safe for concurrent use.
type Filter struct{ patterns []*eventpattern.Pattern }

// NewFilter compiles On and Pattern. With neither, the filter matches nothing.
func NewFilter(n *fleet.Notification) (*Filter, error) {
	var texts []string
	names := PresetNames()
	for i, name := range n.On {
		switch found := slices.Index(names, name); {
		case found < 0:
			hint := "the presets are " + strings.Join(names, ", ")
			if near := nodeset.Nearest(names, name[:min(len(name), 40)]); near != "" {
				hint = "did you mean " + near + "? " + hint
			}
			return nil, window.InField("On", fleet.Errorf(fleet.Invalid, "unknown preset %.40q", name).WithHint("%s", hint))
		case slices.Contains(n.On[:i], name):
			return nil, invalid("On", "%s occurs twice", name)
		default:
			texts = append(texts, Presets[found].Pattern)
		}
	}
	if n.Pattern != "" {
		texts = append(texts, n.Pattern)
	}

	f := new(Filter)
	for _, text := range texts {
		p, err := eventpattern.Parse([]byte(text))
		if err != nil {
			return nil, window.InField("Pattern", err)
		}
		f.patterns = append(f.patterns, p)
	}
	return f, nil
}

// Matches reports whether a preset or the pattern matches the event's JSON.
func (f *Filter) Matches(e *fleet.Event) bool {
	if len(f.patterns) == 0 {
		return false
	}

	var decoded map[string]any
	if b, err := json.Marshal(e); err != nil || json.Unmarshal(b, &decoded) != nil {
		return false // an event that cannot be encoded cannot be delivered anyway
	}
	return slices.ContainsFunc(f.patterns, func(p *eventpattern.Pattern) bool { return p.Matches(decoded) })
}

// Reads returns the read permissions that can decide which events a notification receives.
func Reads(n *fleet.Notification) (permissions []string) {
	f, err := NewFilter(n)
	if err != nil || len(f.patterns) == 0 { // it still gets the results of "fleet run --notify"
		return []string{policy.ReadHosts, policy.ReadCommands}
	}

	// The sample is not a failure, because the preset "failure" would otherwise match it.
	sampleChange := map[string]any{"detail-type": parameterChange, "detail": map[string]any{"failure": false}}
	for _, p := range f.patterns {
		if p.MayMatch(sampleChange) {
			permissions = append(permissions, policy.ReadParameters)
		}
		onlyParameters := slices.Equal(p.Texts("detail-type"), []string{parameterChange})
		if !onlyParameters {
			permissions = append(permissions, policy.ReadHosts, policy.ReadCommands)
		}
	}
	return permissions
}
