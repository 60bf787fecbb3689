package fleet

import (
	"encoding/json"
	"slices"
)

// LeftOut lists the hosts that the labels of a run matched, but that its owner may not use.
type LeftOut struct {
	Hosts   []NodeID `msgpack:"h"`           // sorted; at most MaxListedHosts
	Count   int      `msgpack:"n"`           // a lower bound if it exceeds len(Hosts)
	Dropped bool     `msgpack:"d,omitempty"` // the owner used to be permitted on some of them
}

// DescribeCoverageRequest selects standing work. An empty field matches all.
type DescribeCoverageRequest struct {
	Type string `json:"Type,omitempty"` // as in Coverage
	Name string `json:"Name,omitempty"`
}

// DescribeCoverageResult lists the standing work that the caller may read.
type DescribeCoverageResult struct {
	Coverage []Coverage `json:"Coverage"`
}

// Coverage describes one piece of standing work: something that acts or grants access while nobody watches.
type Coverage struct {
	Type  string       `json:"Type"` // such as "window", "recording policy" or "lease"
	Name  string       `json:"Name"`
	Owner OperatorName `json:"Owner,omitempty"`

	Hosts   *int        `json:"Hosts,omitempty"`   // how many readable hosts it covers; absent if it selects no hosts in advance
	LeftOut []HostGroup `json:"LeftOut,omitempty"` // hosts that match, but are not covered

	Stopped  string    `json:"Stopped,omitempty"` // why it does nothing now
	InStep   bool      `json:"InStep,omitempty"`  // the cause is in a step of a runbook
	Frozen   []string  `json:"Frozen,omitempty"`  // the periods in which freezes skip its runs
	Until    Instant   `json:"Until,omitzero"`    // when it, or its owner, expires
	Warnings []Warning `json:"Warnings,omitempty"`
}

// HostGroup is the hosts that are left out for one reason.
type HostGroup struct {
	Count  int    `json:"Count"`
	Hosts  string `json:"Hosts"` // a node set; hosts that the caller may not read are only counted
	Reason string `json:"Reason"`
}

// ProposedChange is the body of a signed operation. It has no signature, so no voter can commit it.
type ProposedChange struct {
	Operation string          `json:"Operation"`
	Body      json.RawMessage `json:"Body"`
}

// PreviewChangesRequest asks what would happen to standing work if the caller made some changes, in order.
type PreviewChangesRequest struct {
	Changes []ProposedChange `json:"Changes"`

	// Check makes the request fail as a rejected change would. Otherwise the result covers the
	// changes before that one.
	Check bool `json:"Check,omitempty"`
}

// PreviewChangesResult lists what the changes would stop or narrow.
type PreviewChangesResult struct {
	Consequences []Consequence `json:"Consequences"`

	Broken []Consequence     `json:"Broken,omitempty"` // work that could not run afterward, whatever the cause
	InUse  []DefinitionInUse `json:"InUse,omitempty"`  // what the changes remove too early
}

// Consequence is one effect of a change on one piece of standing work.
type Consequence struct {
	Type    string `json:"Type"`
	Name    string `json:"Name"`
	Effect  string `json:"Effect"`
	Message string `json:"Message"`
	Remedy  string `json:"Remedy,omitempty"`
}

// Values of Consequence.Effect.
const (
	EffectRemoves = "Removes"
	EffectPauses  = "Pauses"
	EffectStops   = "Stops"
	EffectNarrows = "Narrows"
	EffectEnds    = "Ends"
	EffectSkips   = "Skips"
	EffectWarns   = "Warns"
	EffectEmpties = "Empties" // a template no longer lists any host

	// When access is revoked: work that goes on, and what the person created that stays.
	EffectContinues = "Continues"
	EffectRemains   = "Remains"
)

// Silence hides the warnings with a code for some time. It is also the request of SilenceWarning.
type Silence struct {
	Code    string  `json:"Code"`
	Subject string  `json:"Subject,omitempty"` // as in Warning; empty for all
	Until   Instant `json:"Until,omitzero"`    // zero ends the silence
	Reason  string  `json:"Reason,omitempty"`
}

// Hides reports whether the silence applies to a warning.
func (s Silence) Hides(w Warning) bool {
	return s.Code == w.Code && (s.Subject == "" || s.Subject == w.Subject)
}

// WarningList is all warnings that one host knows of.
type WarningList struct {
	Warnings []Warning `json:"Warnings"`
	Silenced []Warning `json:"Silenced,omitempty"`
	Silences []Silence `json:"Silences,omitempty"`

	FleetWide bool `json:"FleetWide"` // false if the list covers only that host
}

// AddOwn adds one host's own warnings to the fleet's list, which has only their codes.
func (l *WarningList) AddOwn(own []Warning) {
	own = slices.DeleteFunc(slices.Clone(own), func(w Warning) bool {
		silenced := slices.ContainsFunc(l.Silences, func(s Silence) bool { return s.Hides(w) })
		return silenced || slices.Contains(l.Warnings, w)
	})

	others := slices.DeleteFunc(l.Warnings, func(w Warning) bool {
		replaces := func(o Warning) bool { return o.Code == w.Code && o.Subject == w.Subject }
		return w.Subject != "" && slices.ContainsFunc(own, replaces)
	})
	l.Warnings = append(append([]Warning{}, own...), others...)
}
