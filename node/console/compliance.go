package console

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/spec/policy"
)

var complianceRoutes = []Route{
	read("compliance.rules", complianceListRules),
	read("compliance.rule", complianceShowRule),
	read("compliance.host", complianceShowHost),
}

const complianceRowsPerHost = 20

// complianceRule is a rule's result, with counts instead of host lists.
type complianceRule struct {
	Rule, Title, Severity string
	Version               uint32
	Association           string
	Problem               string // if set, the counts mean nothing
	Warnings              []string
	Compliant             int
	NonCompliant, Unknown hostSet
}

func complianceRuleOf(s *compliance.Standing) complianceRule {
	return complianceRule{
		Rule:         s.Rule,
		Title:        s.Title,
		Severity:     s.Severity,
		Version:      s.Version,
		Association:  s.Association(),
		Problem:      s.Problem,
		Warnings:     s.Warnings,
		Compliant:    s.Compliant,
		NonCompliant: hostSetOf(s.NonCompliant, overviewMaxSet),
		Unknown:      hostSetOf(s.Unknown, overviewMaxSet),
	}
}

// complianceVerdict is a verdict with only its first rows.
type complianceVerdict struct {
	compliance.Verdict
	RowCount int
}

func complianceVerdictOf(v compliance.Verdict) complianceVerdict {
	rows := len(v.Rows)
	v.Rows = first(v.Rows, complianceRowsPerHost)
	return complianceVerdict{v, rows}
}

// complianceCheckAccess fails if the caller cannot read any host.
func complianceCheckAccess(ctx context.Context, c *caller) error {
	if err := c.predictDenial(ctx, policy.Request{Operation: policy.ReadHosts}); err != nil {
		return err
	}

	hosts, err := c.allHosts(ctx)
	if err != nil {
		return err
	}
	if len(hosts) > 0 {
		return nil
	}
	return compliance.RequireHosts(ctx, c.api)
}

type complianceQuery struct {
	At      string // a past day; empty is now
	Patches bool
}

// complianceEvaluate returns each rule's result, the most severe first.
func complianceEvaluate(ctx context.Context, c *caller, req complianceQuery) (list []*compliance.Standing, _ error) {
	if err := complianceCheckAccess(ctx, c); err != nil {
		return nil, err
	}

	if req.Patches {
		s, err := compliance.Patches(ctx, c.api, req.At, time.Now(), patching.MaxAge{})
		if err != nil {
			return nil, err
		}
		list = append(list, s)
	}

	stored, err := compliance.Evaluate(ctx, c.api, req.At)
	return compliance.NewReport(slices.Concat(list, stored)).Rules, err
}

func complianceListRules(ctx context.Context, c *caller, req complianceQuery) ([]complianceRule, error) {
	list, err := complianceEvaluate(ctx, c, req)
	return operator.Map(list, complianceRuleOf), err
}

type complianceRuleQuery struct {
	Rule, At string
	Status   string // verdict status to match; empty matches any
	Text     string // a part of a host's name
	Page     int    // from 0
}

type complianceRulePage struct {
	Rule   complianceRule
	Query  string
	Hosts  []complianceVerdict // the worst first
	Paging paging
}

func complianceShowRule(ctx context.Context, c *caller, req complianceRuleQuery) (p complianceRulePage, _ error) {
	if err := complianceCheckAccess(ctx, c); err != nil {
		return p, err
	}
	s, err := compliance.EvaluateOne(ctx, c.api, req.At, req.Rule, time.Now())
	if err != nil {
		return p, err
	}
	p = complianceRulePage{Rule: complianceRuleOf(s), Query: s.Query}

	text := strings.ToLower(strings.TrimSpace(req.Text))
	found := slices.DeleteFunc(s.Hosts, func(v compliance.Verdict) bool {
		statusMatches := req.Status == "" || v.Status == req.Status
		return !statusMatches || !strings.Contains(strings.ToLower(v.Name), text)
	})
	slices.SortStableFunc(found, func(a, b compliance.Verdict) int {
		return slices.Index(compliance.WorstFirst, a.Status) - slices.Index(compliance.WorstFirst, b.Status)
	})

	found, p.Paging = pageOf(found, req.Page, pageSize)
	p.Hosts = operator.Map(found, complianceVerdictOf)
	return p, nil
}

// complianceFinding is the result of one rule on one host.
type complianceFinding struct {
	Rule, Title, Severity string
	Verdict               complianceVerdict
}

func complianceShowHost(ctx context.Context, c *caller, req struct{ ID fleet.NodeID }) (found []complianceFinding, _ error) {
	list, err := complianceEvaluate(ctx, c, complianceQuery{})
	if err != nil {
		return nil, err
	}
	for _, s := range list {
		if i := slices.IndexFunc(s.Hosts, func(v compliance.Verdict) bool { return v.ID == req.ID }); i >= 0 {
			found = append(found, complianceFinding{s.Rule, s.Title, s.Severity, complianceVerdictOf(s.Hosts[i])})
		}
	}
	return found, nil
}
