package console

// The routes of two security reports: the known vulnerabilities (CVEs) in the hosts' packages, and
// the results of hardening scans, which check a host's configuration against the rules of a profile.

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
	read("cves.list", listVulnerabilities),
	read("cves.show", showVulnerability),
	read("hardening.hosts", listHardeningScans),
	read("hardening.rules", listHardeningRules),
	read("hardening.files", listHardeningFiles),
}

// exposureBasis describes how complete and how current a list of vulnerabilities is.
type exposureBasis struct {
	Hosts     int
	DataUntil map[string]fleet.Instant // the time of the newest advisory, by OS release
	Unknown   []patchRemark            // hosts that may have other vulnerabilities, by reason
	Unknowns  int                      // the number of those hosts
	Warnings  []string
}

// exposure returns the vulnerabilities that req selects.
func (c *caller) exposure(ctx context.Context, req fleet.DescribeExposureRequest) ([]fleet.Vulnerability, exposureBasis, error) {
	if err := c.predictDenial(ctx, policy.Request{Operation: policy.ReadHosts}); err != nil {
		return nil, exposureBasis{}, err
	}
	r, err := cves.Exposure(ctx, c.api, req)
	if err != nil {
		return nil, exposureBasis{}, err
	}

	byCause := map[string][]string{}
	for _, u := range r.Unknown {
		cause := query.UnknownCause(u)
		byCause[cause] = append(byCause[cause], u.Name)
	}

	b := exposureBasis{Hosts: r.Hosts, DataUntil: r.DataUntil, Unknowns: len(r.Unknown), Warnings: r.Warnings}
	for _, cause := range first(slices.Sorted(maps.Keys(byCause)), maxPatchRows) {
		hosts := foldPatchHosts(byCause[cause])
		b.Unknown = append(b.Unknown, patchRemark{Text: cause, Hosts: hosts})
	}
	return r.Vulnerabilities, b, nil
}

type vulnerabilitySearch struct {
	textSearch
	Exploited, Fixable bool
	Only               []fleet.NodeID // empty is all hosts
}

// excludes reports whether v fails the filters that the console applies itself: Fixable and the text.
func (s vulnerabilitySearch) excludes(v fleet.Vulnerability) bool {
	if s.Fixable && !cves.Fixable(&v) {
		return true
	}
	texts := append([]string{v.CVE, v.Summary}, v.Packages...)
	return !s.matches(texts...)
}

type vulnerabilityPage struct {
	exposureBasis
	Vulnerabilities []fleet.Vulnerability
	Paging          paging
}

func listVulnerabilities(ctx context.Context, c *caller, req vulnerabilitySearch) (p vulnerabilityPage, _ error) {
	all, basis, err := c.exposure(ctx, fleet.DescribeExposureRequest{Exploited: req.Exploited, Only: req.Only})
	if err != nil {
		return p, err
	}
	p.exposureBasis = basis

	found := slices.DeleteFunc(all, req.excludes)
	p.Vulnerabilities, p.Paging = pageOf(found, req.Page, pageSize)
	return p, nil
}

type vulnerabilityFinding struct {
	fleet.ExposureFinding // without its hosts
	Set                   hostSet
}

// newVulnerabilityFinding replaces the list of hosts with a shorter node set, such as "web[1-3]".
func newVulnerabilityFinding(f fleet.ExposureFinding) vulnerabilityFinding {
	hosts := foldPatchHosts(f.Hosts)
	f.Hosts = nil
	return vulnerabilityFinding{ExposureFinding: f, Set: hosts}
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
	if err != nil {
		return d, err
	}
	d.exposureBasis = basis
	if len(all) == 0 {
		return d, nil
	}

	findings := all[0].Findings
	d.Vulnerability = all[0]
	d.Vulnerability.Findings = nil
	d.Fixable = fixableHosts(findings)
	d.Total = len(findings)
	shown := first(findings, maxDefinitions)
	d.Findings = operator.Map(shown, newVulnerabilityFinding)
	return d, nil
}

// fixableHosts returns the hosts that have an update available, unless their risk was accepted.
func fixableHosts(findings []fleet.ExposureFinding) hostSet {
	var fixable []string
	for _, f := range findings {
		if f.Status == fleet.FixAvailable && !f.Accepted {
			fixable = append(fixable, f.Hosts...)
		}
	}
	slices.Sort(fixable)
	return foldPatchHosts(slices.Compact(fixable))
}

type hardeningPage struct {
	Scans     []hardening.Summary
	Statuses  map[string]int
	Ungrouped int // hosts that need no scan
	Paging    paging
}

func listHardeningScans(ctx context.Context, c *caller, req textSearch) (p hardeningPage, _ error) {
	if err := c.predictDenial(ctx, policy.Request{Operation: policy.ReadHosts}); err != nil {
		return p, err
	}

	assessment, err := hardening.Assess(ctx, c.api, hardening.Selection{})
	if err != nil {
		return p, err
	}

	p.Ungrouped = len(assessment.Ungrouped)
	all := slices.DeleteFunc(assessment.Scans, func(s hardening.Summary) bool { return !req.matches(s.Name, s.Profile) })
	p.Statuses = map[string]int{}
	for _, s := range all {
		p.Statuses[s.Status]++
	}
	p.Scans, p.Paging = pageOf(all, req.Page, pageSize)
	return p, nil
}

type hardeningRuleSearch struct {
	textSearch
	Profile string
	Host    fleet.NodeID // empty is all
}

type hardeningRules struct {
	Rows   [][]string // rule, result, severity, hosts, profile, title, accepted, names, detail
	Paging paging
}

func listHardeningRules(ctx context.Context, c *caller, req hardeningRuleSearch) (r hardeningRules, _ error) {
	var only []fleet.NodeID
	if req.Host != "" {
		only = append(only, req.Host)
	}
	const includePassed = false
	found, err := hardening.Rules(ctx, c.api, req.Profile, includePassed, only)
	if err != nil {
		return r, err
	}

	rows := slices.DeleteFunc(query.Texts(found), func(row []string) bool { return !req.matches(row...) })
	r.Rows, r.Paging = pageOf(rows, req.Page, pageSize)
	return r, nil
}

// A hardeningFile is stored SCAP content, or a tailoring file.
type hardeningFile struct {
	Name     string
	Profiles []string
}

func listHardeningFiles(ctx context.Context, c *caller, _ none) ([]hardeningFile, error) {
	all, err := hardening.Contents(ctx, c.api)
	return operator.Map(first(all, maxDefinitions), func(file hardening.Content) hardeningFile {
		return hardeningFile{file.Name, file.Profiles}
	}), err
}
