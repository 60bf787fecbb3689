package inventorydb

// This file builds the summary for "fleet cve", by CVE or by host. Its input is an exposure: a list
// of vulnerable package versions, each with its findings (one per CVE) and the hosts that have it.
// A finding has a status, such as that a fix is available. An operator can accept the risk of a CVE
// on some or all hosts, which are then counted separately.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/advisory"
	"fleet/node/spec/nodeset"
)

// Exposure summarizes the vulnerabilities of the hosts that q may read.
func (d *DB) Exposure(ctx context.Context, q Question, req *fleet.DescribeExposureRequest) (*fleet.DescribeExposureResult, error) {
	var result *fleet.DescribeExposureResult
	var x *exposure

	// Query applies the caller's permissions and limits, and lists the unknown hosts. To reuse that,
	// run a trivial query, and compute the summary in the hook that runs before it.
	q.Query = "SELECT 1"
	q.Only = req.Only
	q.before = func(run *queryRun) (err error) {
		if x, err = run.computeExposure(req.CVE, req.Exploited, d.host.Stamp()); err != nil {
			return err
		}
		result, err = x.answer(req)
		return err
	}

	answer, err := d.Query(ctx, q)
	if err != nil {
		return nil, err
	}
	result.Hosts, result.Unknown = answer.Hosts, answer.Unknown
	if req.CVE != "" {
		result.NotAffected = new(result.Hosts - x.countAffectedOrUnknown(result.Unknown))
	}
	return result, nil
}

// countAffectedOrUnknown counts by ID, because a host can be both, and names are not unique.
func (x *exposure) countAffectedOrUnknown(unknown []fleet.UnknownFacts) int {
	ids := map[fleet.NodeID]bool{}
	for _, p := range x.packages {
		for i := range p.hosts.all() {
			ids[x.hosts[i].id] = true
		}
	}
	for _, u := range unknown {
		ids[u.InstanceId] = true
	}
	return len(ids)
}

// answer returns the result of req without Hosts and Unknown, which the query provides.
func (x *exposure) answer(req *fleet.DescribeExposureRequest) (*fleet.DescribeExposureResult, error) {
	needsCatalog := req.Exploited
	if needsCatalog && x.exploited == nil {
		return nil, fleet.Errorf(fleet.Conflict, "%s", x.kevProblem)
	}
	x.reportDoubts(needsCatalog)

	result := x.summarize(req.ByHost)
	if x.kevProblem != "" && !needsCatalog {
		result.Warnings = []string{x.kevProblem}
	}
	return result, nil
}

func oneIf(is bool) int {
	if is {
		return 1
	}
	return 0
}

// hit is one finding of a package.
type hit struct {
	*affectedPackage
	*advisory.Finding
}

// summarize groups the findings by host, or else by CVE with the most urgent first.
func (x *exposure) summarize(byHost bool) *fleet.DescribeExposureResult {
	hits := map[string][]hit{}
	if x.cve != "" {
		hits[x.cve] = nil // a requested CVE is listed even if it affects no host
	}
	for i := range x.packages {
		e := &x.packages[i]
		for j := range e.findings {
			finding := &e.findings[j]
			hits[finding.CVE] = append(hits[finding.CVE], hit{e, finding})
		}
	}

	result := &fleet.DescribeExposureResult{Vulnerabilities: []fleet.Vulnerability{}, DataUntil: map[string]fleet.Instant{}}
	for _, c := range x.classes {
		result.DataUntil[string(c.data.Release)] = fleet.Instant(c.data.Newest.Unix())
	}

	if byHost {
		result.ByHost = x.countByHost(hits)
		return result
	}

	byStatus := x.newStatusSets()
	for _, cve := range slices.Sorted(maps.Keys(hits)) {
		result.Vulnerabilities = append(result.Vulnerabilities, x.describe(cve, hits[cve], byStatus))
	}
	slices.SortFunc(result.Vulnerabilities, compareUrgency)
	return result
}

// newStatusSets returns an empty set for each of fleet.ExposureStatuses.
func (x *exposure) newStatusSets() []hostSet {
	byStatus := make([]hostSet, len(fleet.ExposureStatuses))
	for i := range byStatus {
		byStatus[i] = x.newSet()
	}
	return byStatus
}

// countByHost counts the CVEs of each host by status. hits is indexed by CVE.
func (x *exposure) countByHost(hits map[string][]hit) []fleet.HostExposure {
	counts := make([][]int, len(fleet.ExposureStatuses)) // by status, then by host
	for status := range counts {
		counts[status] = make([]int, len(x.hosts))
	}

	exploited := make([][]string, len(x.hosts)) // CVEs by host
	byStatus := x.newStatusSets()
	for _, cve := range slices.Sorted(maps.Keys(hits)) {
		v := x.describe(cve, hits[cve], byStatus) // fills byStatus
		for status, hosts := range byStatus {
			for i := range hosts.all() {
				counts[status][i]++
				if v.Exploited {
					exploited[i] = append(exploited[i], cve)
				}
			}
		}
	}

	var all []fleet.HostExposure
	for i, host := range x.hosts {
		h := fleet.HostExposure{
			InstanceId: host.id,
			Name:       host.name,
			ByStatus:   map[fleet.ExposureStatus]int{},
			Exploited:  append([]string{}, exploited[i]...),
		}
		for j, status := range fleet.ExposureStatuses {
			if n := counts[j][i]; n > 0 {
				h.ByStatus[status] = n
			}
		}
		all = append(all, h)
	}
	return all
}

// compareUrgency sorts the most urgent vulnerability first.
func compareUrgency(a, b fleet.Vulnerability) int {
	affectingFirst := oneIf(a.Hosts == 0) - oneIf(b.Hosts == 0)
	exploitedFirst := oneIf(b.Exploited) - oneIf(a.Exploited)
	severeFirst := slices.Index(advisory.ByUrgency, a.Severity) - slices.Index(advisory.ByUrgency, b.Severity)
	fixableFirst := oneIf(a.ByStatus[fleet.FixAvailable] == 0) - oneIf(b.ByStatus[fleet.FixAvailable] == 0)
	widespreadFirst := b.Hosts - a.Hosts
	return cmp.Or(affectingFirst, exploitedFirst, severeFirst, fixableFirst, widespreadFirst, nodeset.Compare(b.CVE, a.CVE))
}

// describe summarizes one CVE. It also overwrites byStatus, which callers reuse for all CVEs,
// with the hosts that count under each of fleet.ExposureStatuses.
func (x *exposure) describe(cve string, hits []hit, byStatus []hostSet) fleet.Vulnerability {
	v := fleet.Vulnerability{
		CVE:       cve,
		Packages:  []string{},
		ByStatus:  map[fleet.ExposureStatus]int{},
		Exploited: x.exploited.Describe(cve) != nil,
	}

	if record := x.mostSpecificRecord(cve); record != nil {
		v.Summary, v.Severity = record.Summary, record.Severity
	}
	if len(hits) > 0 {
		v.Severity = worstSeverity(hits) // even if it is lower than that of the record
	}
	if v.Exploited {
		v.Summary = x.exploited.Describe(cve).Summary
	}

	var accepted hostSet
	if a := x.acceptances[cve]; a != nil {
		accepted = a.hosts
		until := "until " + a.End().UTC().Format("2006-01-02 15:04 MST ")
		v.Acceptance = strings.TrimSpace(until+strings.Join(a.Labels, " ")) + ": " + a.Reason
	}

	for _, hosts := range byStatus {
		clear(hosts)
	}
	for _, h := range hits {
		status := slices.Index(fleet.ExposureStatuses, h.Status)
		byStatus[status].include(h.hosts)
		v.Packages = append(v.Packages, h.upstream)
		if x.cve != "" { // only a request for one CVE gets the details
			v.Findings = append(v.Findings, x.findingsOf(h)...)
		}
	}
	x.countHosts(&v, byStatus, accepted)

	slices.Sort(v.Packages)
	v.Packages = slices.Compact(v.Packages)
	slices.SortStableFunc(v.Findings, compareFindings)
	return v
}

// worstSeverity returns the highest severity among hits, which must not be empty.
func worstSeverity(hits []hit) string {
	worstFirst := func(a, b hit) int {
		return slices.Index(advisory.Severities, a.Severity) - slices.Index(advisory.Severities, b.Severity)
	}
	return slices.MinFunc(hits, worstFirst).Severity
}

func compareFindings(a, b fleet.ExposureFinding) int {
	return cmp.Or(
		strings.Compare(a.Release, b.Release),
		strings.Compare(a.Package, b.Package),
		compareVersions(a.Version, b.Version),
	)
}

// mostSpecificRecord returns the advisory about a CVE that covers the fewest other CVEs, or nil.
func (x *exposure) mostSpecificRecord(cve string) (best *advisory.Record) {
	for _, c := range x.classes {
		record := c.data.Describe(cve)
		if record != nil && (best == nil || len(record.CVEs) < len(best.CVEs)) {
			best = record
		}
	}
	return best
}

// countHosts sets the host counts of v. A host with several affected packages can be in several sets
// of byStatus. It counts and stays only in the first, and in none if its risk is accepted.
func (x *exposure) countHosts(v *fleet.Vulnerability, byStatus []hostSet, accepted hostSet) {
	affected := x.newSet()
	excluded := x.newSet() // accepted, or already counted
	excluded.include(accepted)

	for i, status := range fleet.ExposureStatuses {
		affected.include(byStatus[i])
		byStatus[i].remove(excluded)
		excluded.include(byStatus[i])
		if n := byStatus[i].count(); n > 0 {
			v.ByStatus[status] = n
			v.Hosts += n
		}
	}
	v.Accepted = affected.count() - v.Hosts
}

// findingsOf returns up to two entries for a hit: one for the hosts on which the risk is open, and
// one for those on which it is accepted.
func (x *exposure) findingsOf(h hit) (all []fleet.ExposureFinding) {
	var covered hostSet
	if a := x.acceptances[h.CVE]; a != nil {
		covered = a.hosts
	}
	accepted, open := h.hosts.split(covered)

	if open.count() > 0 {
		all = append(all, x.findingOnHosts(h, open))
	}
	if accepted.count() > 0 {
		finding := x.findingOnHosts(h, accepted)
		finding.Accepted = true
		all = append(all, finding)
	}
	return all
}

// findingOnHosts returns the API's form of a hit, for some of the hosts that it affects.
func (x *exposure) findingOnHosts(h hit, hosts hostSet) fleet.ExposureFinding {
	f := fleet.ExposureFinding{
		Release:      string(h.release),
		Package:      h.Name,
		Version:      h.Version,
		Status:       h.Status,
		FixedVersion: h.Fixed,
		Advisory:     h.Advisory,
		Running:      h.running,
	}
	for i := range hosts.all() {
		f.Hosts = append(f.Hosts, x.hosts[i].name)
	}
	slices.SortFunc(f.Hosts, nodeset.Compare)
	return f
}
