package console

// Vulnerabilities and hardening results.

import (
	"context"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/cves"
	"fleet/node/operator/hardening"
	"fleet/node/operator/query"
	"fleet/node/spec/policy"
)

var securityRoutes = []Route{
	read("cves.list", listVulnerabilities), read("cves.show", showVulnerability),
	read("hardening.hosts", listHardeningScans), read("hardening.rules", listHardeningRules),
}

// exposureBasis is what a list of vulnerabilities rests on.
type exposureBasis struct {
	Hosts     int
	DataUntil map[string]fleet.Instant
	Unknown   []patchRemark // hosts that may have other vulnerabilities, by reason
	Unknowns  int
	Warnings  []string
}

func (c *caller) exposure(ctx context.Context, req fleet.DescribeExposureRequest) ([]fleet.Vulnerability, exposureBasis, error) {
	if err := c.predict(ctx, policy.Request{Operation: policy.ReadHosts}); err != nil {
		return nil, exposureBasis{}, err
	}
	r, err := cves.Exposure(ctx, c.api, req)
	if err != nil {
		return nil, exposureBasis{}, err
	}
	b, byCause := exposureBasis{Hosts: r.Hosts, DataUntil: r.DataUntil, Unknowns: len(r.Unknown), Warnings: r.Warnings}, map[string][]string{}
	for _, u := range r.Unknown {
		byCause[query.UnknownCause(u)] = append(byCause[query.UnknownCause(u)], u.Name)
	}
	for _, cause := range first(slices.Sorted(maps.Keys(byCause)), pageSize) {
		b.Unknown = append(b.Unknown, patchRemark{cause, foldPatchHosts(byCause[cause])})
	}
	return r.Vulnerabilities, b, nil
}

type vulnerabilitySearch struct {
	textSearch
	Exploited, Fixable bool
}

type vulnerabilityPage struct {
	exposureBasis
	Vulnerabilities []fleet.Vulnerability
	Paging          paging
}

func listVulnerabilities(ctx context.Context, c *caller, req vulnerabilitySearch) (p vulnerabilityPage, _ error) {
	all, basis, err := c.exposure(ctx, fleet.DescribeExposureRequest{Exploited: req.Exploited})
	p.exposureBasis = basis
	p.Vulnerabilities, p.Paging = pageOf(slices.DeleteFunc(all, func(v fleet.Vulnerability) bool {
		return req.Fixable && !cves.Fixable(&v) || !req.matches(append([]string{v.CVE, v.Summary}, v.Packages...)...)
	}), req.Page, pageSize)
	return p, err
}

type vulnerabilityFinding struct {
	fleet.ExposureFinding // without its hosts
	Set                   hostSet
}

type vulnerabilityDetail struct {
	exposureBasis
	Vulnerability fleet.Vulnerability // without its findings
	Findings      []vulnerabilityFinding
	Total         int
	Fixable       hostSet // the hosts for which an update is available
}

func showVulnerability(ctx context.Context, c *caller, req struct{ ID string }) (d vulnerabilityDetail, _ error) {
	id, err := cves.ParseID(req.ID)
	if err != nil {
		return d, err
	}
	all, basis, err := c.exposure(ctx, fleet.DescribeExposureRequest{CVE: id})
	if d.exposureBasis = basis; err != nil || len(all) == 0 {
		return d, err
	}
	var fixable []string
	for _, f := range all[0].Findings {
		if f.Status == fleet.FixAvailable && !f.Accepted {
			fixable = append(fixable, f.Hosts...)
		}
	}
	slices.Sort(fixable)
	d.Vulnerability, d.Total, d.Fixable = all[0], len(all[0].Findings), foldPatchHosts(slices.Compact(fixable))
	d.Vulnerability.Findings = nil
	d.Findings = operator.Map(first(all[0].Findings, maxDefinitions), func(f fleet.ExposureFinding) vulnerabilityFinding {
		hosts := foldPatchHosts(f.Hosts)
		f.Hosts = nil
		return vulnerabilityFinding{f, hosts}
	})
	return d, nil
}

type hardeningPage struct {
	Scans    []hardening.Summary
	Statuses map[string]int
	Paging   paging
}

func listHardeningScans(ctx context.Context, c *caller, req textSearch) (p hardeningPage, _ error) {
	if err := c.predict(ctx, policy.Request{Operation: policy.ReadHosts}); err != nil {
		return p, err
	}
	all, err := hardening.Summaries(ctx, c.api, "", nil)
	all, p.Statuses = slices.DeleteFunc(all, func(s hardening.Summary) bool { return !req.matches(s.Name, s.Profile) }), map[string]int{}
	for _, s := range all {
		p.Statuses[s.Status]++
	}
	p.Scans, p.Paging = pageOf(all, req.Page, pageSize)
	return p, err
}

type hardeningRuleSearch struct {
	textSearch
	Profile string
	Host    fleet.NodeID // empty is all
}

type hardeningRules struct {
	Rows   [][]string // rule, result, severity, hosts, profile, title
	Paging paging
	More   bool
}

func listHardeningRules(ctx context.Context, c *caller, req hardeningRuleSearch) (r hardeningRules, _ error) {
	var only []fleet.NodeID
	if req.Host != "" {
		only = append(only, req.Host)
	}
	found, err := hardening.Rules(ctx, c.api, req.Profile, false, only)
	if err != nil {
		return r, err
	}
	r.More = found.More
	r.Rows, r.Paging = pageOf(slices.DeleteFunc(query.Texts(found), func(row []string) bool { return !req.matches(row...) }), req.Page, pageSize)
	return r, nil
}
