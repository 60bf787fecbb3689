// Package compliance evaluates rules and patch state for every host, and collects the evidence.
//
// A rule is an SQL query over the inventory that returns violations, such as
//
//	SELECT node FROM application WHERE Name = 'telnetd'
//
// A host with a row in the result is non-compliant. A host without one is compliant, unless its
// data is missing or stale, which makes it unknown.
//
// A string parameter named at is a past day, or empty for the current state.
package compliance

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/definition"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/nodeset"
)

// Verdict is the result of one rule for one host.
type Verdict struct {
	ID       fleet.NodeID     `json:"InstanceId"`
	Name     string           `json:"Name"`
	Status   string           `json:"Status"` // patching.Compliant, NonCompliant or Unknown
	Reason   string           `json:"Reason,omitempty"`
	Captured time.Time        `json:"Captured,omitzero"`
	Rows     []map[string]any `json:"Rows,omitempty"` // the offending rows

	Sync fleet.SyncStatus          `json:"-"` // set for an association
	Scan *findingspec.PatchSummary `json:"-"` // set for the patch rule, if the host was scanned

	Tolerated bool `json:"-"` // see fleet.AssociationHost
}

// Standing is the result of one rule for the fleet.
type Standing struct {
	Rule         string   `json:"Rule"`
	Title        string   `json:"Title"`
	Severity     string   `json:"Severity"`
	Compliant    int      `json:"Compliant"`
	NonCompliant []string `json:"NonCompliant"` // one name per host, so names can repeat
	Unknown      []string `json:"Unknown"`
	Problem      string   `json:"Problem,omitempty"`
	Warnings     []string `json:"Warnings,omitempty"`

	RecurringDrift []string `json:"RecurringDrift,omitempty"` // hosts, for an association

	Version  uint32    `json:"-"` // 0 for a built-in rule
	Query    string    `json:"-"`
	Document string    `json:"-"` // set for an association
	Hosts    []Verdict `json:"-"`

	lacksHosts bool // the hosts that it is meant for are not selected, so their results are unknown
}

// newStanding sorts and counts the verdicts of a rule.
func newStanding(rule, title, severity string, hosts []Verdict) *Standing {
	slices.SortFunc(hosts, func(a, b Verdict) int { return cmp.Or(nodeset.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	s := &Standing{Rule: rule, Title: title, Severity: severity, NonCompliant: []string{}, Unknown: []string{}, Hosts: hosts}
	for _, h := range hosts {
		switch h.Status {
		case patching.Compliant:
			s.Compliant++
		case patching.NonCompliant:
			s.NonCompliant = append(s.NonCompliant, h.Name)
		default:
			s.Unknown = append(s.Unknown, h.Name)
		}
	}
	return s
}

// fail records that the rule cannot be evaluated, and adds every host as unknown, so that the
// evidence still lists them. It returns an error only if the hosts cannot be listed.
func (s *Standing) fail(ctx context.Context, api *client.Client, at string, cause error) error {
	s.Problem = cause.Error()
	s.Hosts, s.Compliant = nil, 0
	nodes, err := queriedNodes(ctx, api, at)
	for _, n := range nodes { // the caller returns the standing even with an error
		s.Hosts = append(s.Hosts, Verdict{ID: n.InstanceId, Name: n.Name, Status: patching.Unknown, Reason: s.Problem})
	}
	return err
}

// queriedNodes lists the hosts that existed on the day at.
func queriedNodes(ctx context.Context, api *client.Client, at string) (nodes []fleet.QueriedNode, err error) {
	const maxRows = 100_000
	req := fleet.QueryInventoryRequest{Query: "SELECT node_id, node FROM node ORDER BY 2, 1", At: at, MaxRows: maxRows}
	result, err := query.Ask(ctx, api, req)
	for _, row := range query.Texts(result) { // result is not nil, even after an error
		nodes = append(nodes, fleet.QueriedNode{InstanceId: fleet.NodeID(row[0]), Name: row[1]})
	}
	return nodes, err
}

// Judge evaluates a rule. at is a past day, or empty for the current state. If the rule does not
// parse, the standing is nil. If its query fails, the error comes with a standing without hosts.
func Judge(ctx context.Context, api *client.Client, at, name string, content []byte) (*Standing, error) {
	r, err := definition.ParseRule(content)
	if err != nil {
		return nil, err
	}
	hosts, warnings, err := ruleVerdicts(ctx, api, at, r.Query)
	s := newStanding(name, r.Title, r.Severity, hosts)
	s.Query = r.Query
	s.Warnings = warnings
	return s, err
}

// Rules evaluates stored rules. A rule that cannot be evaluated gets a Problem.
func Rules(ctx context.Context, api *client.Client, at string, rules []fleet.DefinitionView) (list []*Standing, err error) {
	// A caller who may read no hosts sees no rules, which must not count as a pass. A trivial query
	// is denied to such a caller, which tells this case from a fleet without rules.
	if len(rules) == 0 {
		_, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: "SELECT 1"})
		if err != nil && fleet.KindOf(err) == fleet.Denied {
			return nil, err
		}
	}

	for _, v := range rules {
		s, err := judgeStored(ctx, api, at, &v)
		if err != nil {
			return nil, err
		}
		s.Version = v.Version
		list = append(list, s)
	}
	return list, nil
}

// judgeStored is Judge, except that a fault of the rule itself becomes its Problem, so that the
// other rules can still be evaluated.
func judgeStored(ctx context.Context, api *client.Client, at string, v *fleet.DefinitionView) (*Standing, error) {
	s, err := Judge(ctx, api, at, v.Name, v.Bytes())
	if profile, isHardening := strings.CutPrefix(v.Name, HardeningPrefix); isHardening && err == nil {
		s, err = withHardeningPolicy(ctx, api, at, profile, s)
	}
	switch {
	case s == nil: // the rule does not parse
		return unreadableRule(ctx, api, at, v, err)
	case query.Rejected(err), fleet.KindOf(err) == fleet.TooLarge:
		return s, s.fail(ctx, api, at, err)
	}
	return s, err
}

// unreadableRule returns the standing of a stored rule that does not parse: every host is unknown.
func unreadableRule(ctx context.Context, api *client.Client, at string, v *fleet.DefinitionView, parseErr error) (*Standing, error) {
	unreadable := definition.Inspect(definition.RuleType, v)
	if unreadable == nil {
		return nil, parseErr
	}

	// The rule may come from a newer release. Omit fails unless the caller accepts partial results.
	if err := operator.Omit(ctx, unreadable); err != nil {
		return nil, err
	}

	s := newStanding(v.Name, "", "UNSPECIFIED", nil)
	return s, s.fail(ctx, api, at, unreadable.Err())
}
