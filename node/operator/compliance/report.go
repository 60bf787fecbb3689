package compliance

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
)

// Report summarizes the standings of several rules.
type Report struct {
	Rules []*Standing `json:"Rules"` // the most severe first

	Hosts   []string            `json:"-"` // sorted names of the hosts that violate a rule
	Broken  map[string][]string `json:"-"` // rules by host name
	Failed  bool                `json:"-"` // some rule could not be evaluated
	Unknown bool                `json:"-"` // some host's result is unknown
}

// NewReport summarizes standings.
func NewReport(list []*Standing) *Report {
	r := &Report{Rules: append([]*Standing{}, list...), Broken: map[string][]string{}}
	for _, s := range list {
		for _, host := range slices.Compact(slices.Clone(s.NonCompliant)) {
			r.Broken[host] = append(r.Broken[host], s.Rule)
		}
		r.Failed = r.Failed || s.Problem != ""
		r.Unknown = r.Unknown || len(s.Unknown) > 0 || s.lacksHosts
	}

	slices.SortStableFunc(r.Rules, func(a, b *Standing) int {
		return slices.Index(definition.Severities, a.Severity) - slices.Index(definition.Severities, b.Severity)
	})
	r.Hosts = slices.SortedFunc(maps.Keys(r.Broken), nodeset.Compare)
	return r
}

// Evidence is every host's verdict for every rule.
type Evidence struct {
	Generated string         `json:"Generated"`
	AsOf      string         `json:"AsOf"` // the past day, or Generated
	Rules     []RuleEvidence `json:"Rules"`
}

// RuleEvidence is a Standing whose JSON has all its fields.
type RuleEvidence struct {
	Standing
	Version uint32    `json:"Version"`
	Query   string    `json:"Query,omitempty"`
	Hosts   []Verdict `json:"Hosts"`
}

// Evidence returns the evidence behind the report. at is the day it is about, or empty.
func (r *Report) Evidence(at string, now time.Time) Evidence {
	generated := now.UTC().Format(time.RFC3339)
	x := Evidence{Generated: generated, AsOf: cmp.Or(at, generated), Rules: []RuleEvidence{}}
	for _, s := range r.Rules {
		rule := RuleEvidence{*s, s.Version, s.Query, []Verdict{}}
		for _, h := range s.Hosts {
			h.Captured = h.Captured.UTC().Truncate(time.Second)
			rule.Hosts = append(rule.Hosts, h)
		}
		x.Rules = append(x.Rules, rule)
	}
	return x
}

// OldestPassingData returns when the oldest inventory with which a host passes a rule was collected, or 0.
func (r *Report) OldestPassingData() (oldest fleet.Instant) {
	for _, s := range r.Rules {
		for _, h := range s.Hosts {
			if s.Query == "" || h.Status != patching.Compliant || h.Captured.IsZero() {
				continue
			}
			if captured := fleet.InstantOf(h.Captured.UnixNano()); oldest == 0 || captured < oldest {
				oldest = captured
			}
		}
	}
	return oldest
}
