// Package attention lists everything in a fleet that needs a person. It is the one source of the
// list in "fleet status", of the full health check, and of the console's overview.
//
// Check reads the parts of the fleet that the caller can see, and turns each into items. Whatever
// voters and hosts warn about becomes an item too, so a new warning needs no change here. A part
// that cannot be read is named in the report, which is then never OK.
//
// A reboot needs nobody, but makes a host offline and its results unknown. For liveness.RebootGrace,
// these effects are only a notice.
package attention

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// A Level says how urgent an item is.
type Level string

// The levels. All except Notice fail the check.
const (
	Outage  Level = "outage" // the fleet accepts no commands
	Severe  Level = "severe"
	Warning Level = "warning"
	Unknown Level = "unknown" // evidence is missing
	Notice  Level = "notice"  // a healthy fleet can have it too
)

var mostUrgentFirst = []Level{Outage, Severe, Warning, Unknown, Notice}

// A Kind says what an item is about. Programs decide by it, and not by the item's texts.
type Kind string

// The kinds. A comment says what the item's Subject names.
const (
	NoQuorum        Kind = "NoQuorum"
	StatusWarning   Kind = "StatusWarning" // as in fleet.Warning
	NoBackups       Kind = "NoBackups"
	HostsOffline    Kind = "HostsOffline"
	HostsUnheard    Kind = "HostsUnheard"
	OutOfService    Kind = "OutOfService"
	CriticalPatches Kind = "CriticalPatches"
	RebootNeeded    Kind = "RebootNeeded"
	NotPatched      Kind = "NotPatched"
	NotScanned      Kind = "NotScanned"
	RuleBroken      Kind = "RuleBroken"   // the rule
	RuleViolated    Kind = "RuleViolated" // the rule
	RuleUnknown     Kind = "RuleUnknown"  // the rule
	Association     Kind = "Association"  // the association
	WindowRun       Kind = "WindowRun"    // the window
	RunbookRun      Kind = "RunbookRun"   // the runbook
	FailedCommands  Kind = "FailedCommands"
)

// An Item is one thing that needs attention. Its texts can come from hosts, so escape them.
type Item struct {
	Kind   Kind   `json:"Kind"`
	Level  Level  `json:"Level"`
	Title  string `json:"Title"`
	Detail string `json:"Detail,omitempty"`
	Remedy string `json:"Remedy"`

	Subject     string        `json:"Subject,omitempty"`
	WarningCode string        `json:"WarningCode,omitempty"` // by which it can be silenced
	Hosts       []string      `json:"Hosts,omitempty"`       // names
	ID          string        `json:"Id,omitempty"`          // of the run, or of the newest command
	Time        fleet.Instant `json:"Time,omitzero"`         // when that was due or sent
}

// A Gap is a part of the fleet that could not be read.
type Gap struct {
	Part   string `json:"Part"`
	Reason string `json:"Reason"`
}

// StatusUnknown is the status of a report that found no problem, but could not see everything.
const StatusUnknown = "UNKNOWN"

// A Report is the result of Check.
type Report struct {
	Items     []Item   `json:"Items"`               // the most urgent first
	Unchecked []Gap    `json:"Unchecked,omitempty"` // what could not be read
	Hidden    []string `json:"Hidden,omitempty"`    // what the caller's roles hide
	Silenced  int      `json:"Silenced,omitempty"`  // the number of problems that silences hide

	Err error `json:"-"` // why the fleet could not be read at all; Unchecked has it too
}

// Problems returns the items that fail the check.
func (r *Report) Problems() []Item {
	return slices.DeleteFunc(slices.Clone(r.Items), func(item Item) bool { return item.Level == Notice })
}

// Status returns fleet.HealthCritical for an outage, and fleet.HealthWarning for any other problem.
// Without problems, it is fleet.HealthOK only if everything was checked, and otherwise StatusUnknown.
func (r *Report) Status() string {
	switch {
	case slices.ContainsFunc(r.Items, func(item Item) bool { return item.Level == Outage }):
		return fleet.HealthCritical
	case len(r.Problems()) > 0:
		return fleet.HealthWarning
	case len(r.Unchecked) > 0 || len(r.Hidden) > 0:
		return StatusUnknown
	}
	return fleet.HealthOK
}

// Summary returns one line with the most urgent problems, and with what was not checked. If there
// are no problems, it has the notices instead.
func (r *Report) Summary() string {
	var parts []string
	switch problems := r.Problems(); {
	case len(problems) > 0:
		parts = append(parts, operator.Count(len(problems), "problem")+": "+titles(problems))
	case r.Status() == fleet.HealthOK:
		parts = append(parts, "nothing needs attention")
	default:
		parts = append(parts, "the check is incomplete")
	}

	if len(r.Unchecked) > 0 {
		names := operator.Map(r.Unchecked, func(g Gap) string { return g.Part })
		parts = append(parts, fmt.Sprintf("not checked: %s (%s)", operator.Some(names), r.Unchecked[0].Reason))
	}
	if len(r.Hidden) > 0 {
		parts = append(parts, "outside your roles: "+strings.Join(r.Hidden, ", "))
	}
	if len(r.Items) > 0 && len(r.Problems()) == 0 {
		parts = append(parts, "notices: "+titles(r.Items))
	}
	if r.Silenced > 0 {
		parts = append(parts, fmt.Sprintf("%d silenced", r.Silenced))
	}
	return strings.Join(strings.Fields(strings.Join(parts, "; ")), " ") // errors can span several lines
}

func titles(items []Item) string {
	return operator.Some(operator.Map(items, func(item Item) string { return item.Title }))
}

// add appends an item.
func (r *Report) add(item Item) { r.Items = append(r.Items, item) }

// AddHosts appends an item about some hosts, unless there are none. The title "offline" becomes
// "3 hosts offline".
func (r *Report) AddHosts(names []string, item Item) {
	if len(names) == 0 {
		return
	}
	item.Title = operator.Count(len(names), "host") + " " + item.Title
	item.Hosts = slices.SortedFunc(slices.Values(names), nodeset.Compare)
	r.add(item)
}

// addGap records that a part could not be read. It does nothing if err is nil.
func (r *Report) addGap(part string, err error) {
	if err != nil {
		r.Unchecked = append(r.Unchecked, Gap{Part: part, Reason: err.Error()})
	}
}
