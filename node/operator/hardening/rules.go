package hardening

// This file lists the results of scans by rule.

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/scap"
)

// RuleResult is one result of a rule, and the hosts that have it.
type RuleResult struct {
	Profile  string `json:"Profile"`
	Rule     string `json:"Rule"`
	Title    string `json:"Title"`
	Severity string `json:"Severity"`
	Result   string `json:"Result"`

	Findings []Finding `json:"Findings"`
}

// Finding is a group of hosts on which a rule has its result for the same reason.
type Finding struct {
	Hosts     []string `json:"Hosts"`               // names
	Detail    string   `json:"Detail,omitempty"`    // why the rule failed
	Exception string   `json:"Exception,omitempty"` // the name of the one that accepts the failure

	ids []fleet.NodeID
}

// Names returns the names of all hosts with the result, and of those whose failure is accepted.
func (r *RuleResult) Names() (all, accepted []string) {
	for _, f := range r.Findings {
		all = append(all, f.Hosts...)
		if f.Exception != "" {
			accepted = append(accepted, f.Hosts...)
		}
	}
	return all, accepted
}

// needsAttention reports whether the rule neither passed nor was skipped.
func (r *RuleResult) needsAttention() bool {
	return r.Result != scap.Pass && r.Result != scap.NotApplicable
}

// ruleResults returns the rules that did not pass, or all rules, with the worst first. It also
// returns the last page of the query, which lists the unknown hosts.
func (p *Policy) ruleResults(ctx context.Context, api *client.Client, sel Selection, all bool) ([]RuleResult, *fleet.QueryInventoryResult, error) {
	hosts, err := readHosts(ctx, api, sel)
	if err != nil {
		return nil, nil, err
	}

	results := []RuleResult{}
	addRow := func(row patchspec.Row) {
		r := RuleResult{Profile: row["Profile"], Rule: row["Rule"], Title: row["Title"], Severity: row["Severity"], Result: row["Result"]}
		if n := len(results); n == 0 || results[n-1].key() != r.key() {
			results = append(results, r)
		}
		last := &results[len(results)-1]
		last.Findings = append(last.Findings, p.findingsOf(last, row, hosts)...)
	}

	page, err := query.EachRow(ctx, api, ruleSQL(sel.Profile, all), sel.Day, addRow, sel.Hosts...)
	slices.SortStableFunc(results, worstFirst)
	return results, page, err
}

func (r *RuleResult) key() [3]string { return [3]string{r.Profile, r.Rule, r.Result} }

// ruleSQL returns a query with a row for each rule, result and detail.
func ruleSQL(profile string, all bool) string {
	condition := profileCondition(profile)
	if !all {
		condition += " AND Result NOT IN ('pass', 'notapplicable')"
	}
	return `SELECT Profile, Rule, Result, Detail AS why, Severity, Title, group_concat(node_id, ' ') AS ids
		FROM scap_result
		WHERE ` + condition + `
		GROUP BY 1, 2, 3, 4
		ORDER BY 1, 2, 3, 4`
}

// findingsOf divides the hosts of a row of ruleSQL by their exception.
func (p *Policy) findingsOf(r *RuleResult, row patchspec.Row, hosts map[fleet.NodeID]host) (findings []Finding) {
	for text := range strings.FieldsSeq(row["ids"]) {
		id := fleet.NodeID(text)
		exception := ""
		if r.Result == scap.Fail {
			if e := p.exceptionFor(r.Profile, r.Rule, hosts[id].labels); e != nil {
				exception = e.Name
			}
		}

		i := slices.IndexFunc(findings, func(f Finding) bool { return f.Exception == exception })
		if i < 0 {
			i = len(findings)
			findings = append(findings, Finding{Detail: row["why"], Exception: exception})
		}
		findings[i].ids = append(findings[i].ids, id)
		findings[i].Hosts = append(findings[i].Hosts, cmp.Or(hosts[id].name, text))
	}

	for _, f := range findings {
		slices.SortFunc(f.Hosts, nodeset.Compare)
	}
	return findings
}

// The order of results and severities. Any other value comes first.
var (
	resultOrder   = []string{scap.Fail, "error", "unknown", scap.Manual, scap.Pass, scap.NotApplicable}
	severityOrder = []string{"high", "medium", "low", "info", "unknown"}
)

func worstFirst(a, b RuleResult) int {
	count := func(r RuleResult) (n int) {
		for _, f := range r.Findings {
			n += len(f.Hosts)
		}
		return n
	}
	return cmp.Or(
		cmp.Compare(a.Profile, b.Profile),
		cmp.Compare(slices.Index(resultOrder, a.Result), slices.Index(resultOrder, b.Result)),
		cmp.Compare(slices.Index(severityOrder, a.Severity), slices.Index(severityOrder, b.Severity)),
		cmp.Compare(count(b), count(a)),
	)
}

// Rules returns a table of the rules that did not pass, or of all rules, with a row for each result.
func Rules(ctx context.Context, api *client.Client, profile string, all bool, hosts []fleet.NodeID) (*fleet.QueryInventoryResult, error) {
	sel := Selection{Profile: profile, Hosts: hosts}
	policy, err := ReadPolicy(ctx, api, sel.Day)
	if err != nil {
		return nil, err
	}
	results, table, err := policy.ruleResults(ctx, api, sel, all)
	if err != nil {
		return nil, err
	}

	if len(policy.Groups) > 0 {
		a, err := policy.Assess(ctx, api, sel)
		if err != nil {
			return nil, err
		}
		table.Unknown = slices.DeleteFunc(table.Unknown, func(u fleet.UnknownFacts) bool { return slices.Contains(a.Ungrouped, u.Name) })
	}

	table.Columns = []string{"Rule", "Result", "Severity", "Hosts", "Profile", "Title", "Accepted", "Names", "Detail"}
	table.Rows = [][]any{}
	for _, r := range results {
		hosts, accepted := r.Names()
		details := slices.Compact(operator.Map(r.Findings, func(f Finding) string { return f.Detail }))
		if len(details) > 1 {
			details[0] = "it differs between the hosts"
		}
		table.Rows = append(table.Rows, []any{r.Rule, r.Result, r.Severity, len(hosts), r.Profile, r.Title, len(accepted), nodeset.Fold(hosts), details[0]})
	}
	return table, nil
}
