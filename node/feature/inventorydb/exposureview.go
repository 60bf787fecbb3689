package inventorydb

// Exposure is the result of matching the hosts' packages against advisory data: a list of vulnerable
// package versions, each with its findings (one per CVE) and the set of hosts that have it. An
// operator can accept the risk of a CVE for a time, on all hosts or on those with certain labels.
//
// This file presents exposure in two forms: the table "cve" for SQL queries, and the summary for
// "fleet cve".

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/advisory"
	"fleet/node/spec/nodeset"
)

const (
	cveTable     = "cve"
	pastExposure = "the table cve applies today's advisory data to the packages of that day, and has no accepted risks"
)

// namesCVETable matches the word "cve", but not in a value such as 'CVE-2024-6387' or '%CVE%'.
var namesCVETable = lazyregexp.New(`(?i)(^|[^\w'%-])cve($|[^\w-])`)

// namesHost matches a condition that selects hosts, such as node = 'web1' or node_id IN ('...').
var namesHost = lazyregexp.New(`(?i)\bnode(_id)?"?\s*(==?|in\s*\()\s*'`)

// cveSchema stores each package version and each of its findings once, however many hosts have them.
// The view expands them to a row for each host. createCVEView appends its joins.
//
// hosts is a JSON array of host keys. until is when an acceptance ends, and accepted lists its hosts,
// as in ",3,17,". accepted is NULL if the acceptance covers all hosts.
const cveSchema = cvePackagesSchema + ";\n" + cveFindingsSchema + ";\n" + cveViewSchema

const cvePackagesSchema = `CREATE TEMP TABLE "cve packages"(` +
	"id INTEGER PRIMARY KEY, " +
	"Package TEXT COLLATE NOCASE, " +
	"Source TEXT COLLATE NOCASE, " +
	"Version TEXT COLLATE VERSION,\n\t" +
	"Running TEXT COLLATE NOCASE, " +
	"hosts TEXT)"

const cveFindingsSchema = `CREATE TEMP TABLE "cve findings"(` +
	"id INTEGER, " +
	"CVE TEXT COLLATE NOCASE, " +
	"Status TEXT COLLATE NOCASE, " +
	"FixedVersion TEXT COLLATE VERSION, " +
	"Severity TEXT COLLATE NOCASE,\n\t" +
	"Exploited INTEGER, " +
	"Advisory TEXT COLLATE NOCASE, " +
	"until INTEGER, " +
	"accepted TEXT, " +
	"PRIMARY KEY(id, CVE)) WITHOUT ROWID"

// riskAcceptedOnHost is the SQL condition that a finding has an acceptance that covers the host n.
const riskAcceptedOnHost = "until IS NOT NULL AND (accepted IS NULL OR instr(accepted, ',' || n.host || ','))"

const cveViewSchema = "CREATE TEMP VIEW cve AS " +
	"SELECT n.node, f.CVE, Package, Source, Version, Status, FixedVersion, Severity, Exploited, Advisory, Running,\n\t" +
	"CASE WHEN " + riskAcceptedOnHost + " THEN datetime(until, 'unixepoch') END AS AcceptedUntil, " +
	"n.node_id, n.labels\n" +
	`FROM "cve packages" p CROSS JOIN `

// createCVEView creates and fills the view "cve", if the query mentions it.
func (q *queryRun) createCVEView(now time.Time) (err error) {
	if !namesCVETable.MatchString(q.request.Query) {
		return nil
	}
	const anyCVE, onlyExploited = "", false
	q.exposure, err = q.computeExposure(anyCVE, onlyExploited, now)
	if err != nil {
		return err
	}

	// SQLite cannot estimate these joins, and the wrong order visits every finding of every host.
	// CROSS JOIN fixes the order, so the table that the query probably filters goes first.
	const findings = `"cve findings" f ON f.id = p.id`
	const hosts = `json_each(p.hosts) j CROSS JOIN "all hosts" n ON n.host = j.value`
	joins := findings + " CROSS JOIN " + hosts
	if namesHost.MatchString(q.request.Query) {
		joins = hosts + " CROSS JOIN " + findings
	}
	if err := q.db.Exec(cveSchema + joins); err != nil {
		return err
	}

	for id := range q.exposure.packages {
		if err := q.exposure.insertPackage(id); err != nil {
			return err
		}
	}
	return nil
}

// insertPackage adds x.packages[id] and its findings to the tables behind the view "cve".
func (x *exposure) insertPackage(id int) error {
	e := &x.packages[id]
	err := x.db.run(`INSERT INTO "cve packages" VALUES(?, ?, ?, ?, nullif(?, ''), ?)`, nil,
		int64(id), e.Name, e.upstream, e.Version, e.running, "["+x.keys(e.hosts)+"]")
	if err != nil {
		return err
	}

	for _, f := range e.findings {
		var exploited, until, accepted any // NULL unless set
		if x.exploited != nil {
			exploited = int64(oneIf(x.exploited.Describe(f.CVE) != nil))
		}
		if acceptance := x.acceptances[f.CVE]; acceptance != nil {
			until = acceptance.End().Unix()
			if len(acceptance.Labels) > 0 {
				in, _ := e.hosts.split(acceptance.hosts)
				accepted = "," + x.keys(in) + ","
			}
		}

		err := x.db.run(`INSERT INTO "cve findings" VALUES(?, ?, ?, nullif(?, ''), nullif(?, ''), ?, ?, ?, ?)`, nil,
			int64(id), f.CVE, string(f.Status), f.Fixed, f.Severity, exploited, f.Advisory, until, accepted)
		if err != nil {
			return err
		}
	}
	return nil
}

// keys returns the hosts' keys in the table "all hosts", separated by commas.
func (x *exposure) keys(hosts hostSet) string {
	var b []byte
	for i := range hosts.all() {
		b = strconv.AppendInt(append(b, ','), x.hosts[i].key, 10)
	}
	return strings.TrimPrefix(string(b), ",")
}

// assessExposure marks the hosts that could not be checked for CVEs as unknown, if the query has read
// the table "cve". Every use of that view reads the column hosts.
func (q *queryRun) assessExposure(r *fleet.QueryInventoryResult) {
	if q.exposure == nil || q.reads["cve packages.hosts"] == 0 {
		return
	}

	// The column Exploited comes from CISA's catalog of known exploited vulnerabilities (KEV).
	needsCatalog := strings.Contains(strings.ToLower(q.request.Query), "exploited")
	q.exposure.reportDoubts(needsCatalog)

	if q.at != nil {
		r.Warnings = append(r.Warnings, pastExposure)
	}
	if skipsUnrated(q.request.Query) && q.exposure.hasUnrated() {
		r.Warnings = append(r.Warnings, "some CVEs have no rating, and may be critical; to include them, add: OR Severity IS NULL")
	}
}

var (
	comparesSeverity = lazyregexp.New(`(?i)\bseverity"?\)?\s*([=!<>]|(not\s+)?(in|like)\b)`)
	testsForUnrated  = lazyregexp.New(`(?i)\bseverity"?\s+is\s+(not\s+)?null`)
)

// skipsUnrated reports whether a query seems to select by severity without considering unrated CVEs.
func skipsUnrated(query string) bool {
	return comparesSeverity.MatchString(query) && !testsForUnrated.MatchString(query)
}

// hasUnrated reports whether any finding lacks a severity, as all of SUSE's do.
func (x *exposure) hasUnrated() bool {
	for i := range x.packages {
		if slices.ContainsFunc(x.packages[i].findings, func(f advisory.Finding) bool { return f.Severity == "" }) {
			return true
		}
	}
	return false
}

// Exposure summarizes the vulnerabilities of the hosts that q may read.
func (f *Facts) Exposure(ctx context.Context, q Question, req *fleet.DescribeExposureRequest) (*fleet.DescribeExposureResult, error) {
	var result *fleet.DescribeExposureResult

	// Query applies the caller's permissions and limits, and lists the unknown hosts. To reuse that,
	// run a trivial query, and compute the summary in the hook that runs before it.
	q.Query = "SELECT 1"
	q.Only = req.Only
	q.before = func(run *queryRun) (err error) {
		result, err = run.summarizeExposure(req, f.host.Stamp())
		return err
	}

	answer, err := f.Query(ctx, q)
	if err != nil {
		return nil, err
	}
	result.Hosts, result.Unknown = answer.Hosts, answer.Unknown
	return result, nil
}

// summarizeExposure returns the result of req without Hosts and Unknown, which the query provides.
func (q *queryRun) summarizeExposure(req *fleet.DescribeExposureRequest, now time.Time) (*fleet.DescribeExposureResult, error) {
	x, err := q.computeExposure(req.CVE, req.Exploited, now)
	if err != nil {
		return nil, err
	}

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
	counts := make([]int, len(x.hosts)*len(fleet.ExposureStatuses)) // by host, then by status
	exploited := make([][]string, len(x.hosts))                     // CVEs by host
	byStatus := x.newStatusSets()
	for _, cve := range slices.Sorted(maps.Keys(hits)) {
		v := x.describe(cve, hits[cve], byStatus)
		for status, hosts := range byStatus {
			for i := range hosts.all() {
				counts[i*len(byStatus)+status]++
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
			if n := counts[i*len(fleet.ExposureStatuses)+j]; n > 0 {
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

	groups := []struct {
		hosts    hostSet
		accepted bool
	}{
		{hosts: open},
		{hosts: accepted, accepted: true},
	}
	for _, group := range groups {
		f := fleet.ExposureFinding{
			Release:      string(h.release),
			Package:      h.Name,
			Version:      h.Version,
			Status:       h.Status,
			FixedVersion: h.Fixed,
			Advisory:     h.Advisory,
			Running:      h.running,
			Accepted:     group.accepted,
		}
		for i := range group.hosts.all() {
			f.Hosts = append(f.Hosts, x.hosts[i].name)
		}
		slices.SortFunc(f.Hosts, nodeset.Compare)
		if len(f.Hosts) > 0 {
			all = append(all, f)
		}
	}
	return all
}
