package inventorydb

// Exposure is the result of matching the hosts' packages against advisory data: a list of vulnerable
// package versions, each with its findings (one per CVE) and the set of hosts that have it. An
// operator can accept the risk of a CVE for a time, on all hosts or on those with certain labels.
//
// This file presents exposure as the table "cve" for SQL queries. The table is a view over temporary
// tables, which are filled only for a query that mentions it.

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/advisory"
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
	const insert = `INSERT INTO "cve packages" VALUES(?, ?, ?, ?, nullif(?, ''), ?)`
	pkg := &x.packages[id]
	hostsJSON := "[" + x.keys(pkg.hosts) + "]"
	err := x.db.run(insert, nil, int64(id), pkg.Name, pkg.upstream, pkg.Version, pkg.running, hostsJSON)
	if err != nil {
		return err
	}

	for i := range pkg.findings {
		if err := x.insertFinding(id, &pkg.findings[i]); err != nil {
			return err
		}
	}
	return nil
}

// insertFinding adds one finding of x.packages[id]. cveSchema describes the columns.
func (x *exposure) insertFinding(id int, f *advisory.Finding) error {
	var exploited any // NULL without a catalog of exploited vulnerabilities
	if x.exploited != nil {
		inCatalog := x.exploited.Describe(f.CVE) != nil
		exploited = int64(oneIf(inCatalog))
	}

	var until, accepted any // NULL unless set
	if acceptance := x.acceptances[f.CVE]; acceptance != nil {
		until = acceptance.End().Unix()
		if len(acceptance.Labels) > 0 {
			acceptedHosts, _ := x.packages[id].hosts.split(acceptance.hosts)
			accepted = "," + x.keys(acceptedHosts) + ","
		}
	}

	const insert = `INSERT INTO "cve findings" VALUES(?, ?, ?, nullif(?, ''), nullif(?, ''), ?, ?, ?, ?)`
	return x.db.run(insert, nil,
		int64(id), f.CVE, string(f.Status), f.Fixed, f.Severity, exploited, f.Advisory, until, accepted)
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
	// comparesSeverity matches conditions such as Severity = 'High' and lower(Severity) NOT IN (...).
	comparesSeverity = lazyregexp.New(`(?i)\bseverity"?\)?\s*([=!<>]|(not\s+)?(in|like)\b)`)
	// testsForUnrated matches Severity IS NULL and Severity IS NOT NULL.
	testsForUnrated = lazyregexp.New(`(?i)\bseverity"?\s+is\s+(not\s+)?null`)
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

// selectsExploited reports whether an SQL query has the condition "WHERE Exploited", and no alternative.
func (t tokens) selectsExploited() bool {
	for _, c := range t.comparisons(map[string]bool{"exploited": true}) {
		if c.test == truthTest && t.is(c.before, "where and") {
			return !t.has(span{0, len(t) - 1}, "or union")
		}
	}
	return false
}
