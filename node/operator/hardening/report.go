package hardening

// This file builds the report for an auditor.

import (
	"context"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/spec/nodeset"
)

// Report has the results of the selected hosts, with the policy by which they were judged.
type Report struct {
	Fleet     string    `json:"Fleet"`
	Generated time.Time `json:"Generated"`
	Scope     string    `json:"Scope"` // which hosts and profiles it covers

	Scans       []Summary    `json:"Scans"`
	Ungrouped   []string     `json:"Ungrouped,omitempty"` // see Assessment
	EmptyGroups []string     `json:"EmptyGroups,omitempty"`
	Rules       []RuleResult `json:"Rules"`
	*Policy
}

// ReadReport returns a report with the results of all rules, also those that passed.
func ReadReport(ctx context.Context, api *client.Client, sel Selection) (*Report, error) {
	a, err := Assess(ctx, api, sel)
	if err != nil {
		return nil, err
	}
	const withPassed = true
	rules, _, err := a.Policy.ruleResults(ctx, api, sel, withPassed)
	if err != nil {
		return nil, err
	}

	return &Report{
		Fleet:       api.FleetName(),
		Generated:   api.Time().UTC().Truncate(time.Second),
		Scope:       describeScope(sel, api.Limited()),
		Scans:       a.Scans,
		Ungrouped:   a.Ungrouped,
		EmptyGroups: a.EmptyGroups,
		Rules:       rules,
		Policy:      a.Policy,
	}, nil
}

func describeScope(sel Selection, limited bool) string {
	scope := "all hosts"
	switch {
	case len(sel.Hosts) > 0:
		scope = operator.Count(len(sel.Hosts), "selected host")
	case limited:
		scope = "the hosts that its author may read"
	}
	if sel.Profile != "" {
		scope += ", and only the profile " + sel.Profile
	}
	return scope
}

// IsEmpty reports whether the fleet does not use hardening scans.
func (r *Report) IsEmpty() bool {
	return len(r.Groups) == 0 && !slices.ContainsFunc(r.Scans, func(s Summary) bool { return s.isScan })
}

//go:embed report.html
var reportTemplate string

// WriteHTML writes the report as a page that loads nothing.
func (r *Report) WriteHTML(w io.Writer) error {
	page, err := template.New("report").Funcs(template.FuncMap{
		"fold":   nodeset.Fold,
		"files":  DescribeFiles,
		"join":   func(texts []string) string { return strings.Join(texts, ", ") },
		"text":   operator.Escape, // for what comes from a host; the template escapes only markup
		"time":   func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") },
		"status": func(status string) string { return strings.ToLower(strings.ReplaceAll(status, "_", "-")) },
	}).Parse(reportTemplate)
	if err != nil {
		return err
	}
	return page.Execute(w, newReportPage(r))
}

// reportPage is the data of reportTemplate.
type reportPage struct {
	*Report
	Headline string
	Hosts    []hostSection       // one for each of Scans
	Open     []*RuleResult       // the rules that need attention
	Accepted map[string][]string // the hosts whose failures each exception accepts
}

// hostSection is a scan, and its rules that need attention.
type hostSection struct {
	*Summary
	Rules []hostRule
}

// hostRule is the result of a rule on one host.
type hostRule struct {
	*RuleResult
	*Finding
	Index int // in reportPage.Open
}

// ResultCell returns the data of the template "result".
func (*reportPage) ResultCell(r *RuleResult, f *Finding) hostRule {
	return hostRule{RuleResult: r, Finding: f}
}

func newReportPage(r *Report) *reportPage {
	page := &reportPage{Report: r, Headline: r.headline(), Accepted: map[string][]string{}}

	type scanKey struct {
		host    fleet.NodeID
		profile string
	}
	rulesOf := map[scanKey][]hostRule{}
	for i := range r.Rules {
		rule := &r.Rules[i]
		if !rule.needsAttention() {
			continue
		}
		for j := range rule.Findings {
			f := &rule.Findings[j]
			page.Accepted[f.Exception] = append(page.Accepted[f.Exception], f.Hosts...)
			for _, id := range f.ids {
				key := scanKey{id, rule.Profile}
				rulesOf[key] = append(rulesOf[key], hostRule{rule, f, len(page.Open)})
			}
		}
		page.Open = append(page.Open, rule)
	}

	for name, hosts := range page.Accepted {
		slices.Sort(hosts)
		page.Accepted[name] = slices.Compact(hosts)
	}
	for i := range r.Scans {
		s := &r.Scans[i]
		page.Hosts = append(page.Hosts, hostSection{s, rulesOf[scanKey{s.InstanceId, s.Profile}]})
	}
	return page
}

// headline counts each host once, by its worst scan.
func (r *Report) headline() string {
	failing, unknown, excepted, all := hostSet{}, hostSet{}, hostSet{}, hostSet{}
	for _, s := range r.Scans {
		all[s.InstanceId] = true
		failing.addIf(s.Status == patching.NonCompliant, s.InstanceId)
		unknown.addIf(s.Status == patching.Unknown, s.InstanceId)
		excepted.addIf(s.Accepted > 0, s.InstanceId)
	}
	for id := range all {
		if failing[id] {
			delete(unknown, id)
		}
		if failing[id] || unknown[id] {
			delete(excepted, id)
		}
	}

	text := fmt.Sprintf("Compliant: %d of %s", len(all)-len(failing)-len(unknown), operator.Count(len(all), "host"))
	if len(excepted) > 0 {
		text += fmt.Sprintf(", %d of them through exceptions", len(excepted))
	}
	return fmt.Sprintf("%s. Non-compliant: %d. Unknown: %d.", text, len(failing), len(unknown))
}

type hostSet map[fleet.NodeID]bool

func (s hostSet) addIf(condition bool, id fleet.NodeID) {
	if condition {
		s[id] = true
	}
}
