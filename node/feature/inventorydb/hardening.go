package inventorydb

// A query for failed hardening rules finds no rows for a host that passed, but also none for a host
// that was never checked. To tell them apart, this file records in queryRun.doubts why a host's
// scans cannot answer the query. Such a host is reported as unknown.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/scap"
	"fleet/node/spec/verdict"
	"fleet/raftfsm/state"
)

// assessHardening records doubts about the hosts, if the query reads hardening scans. It completes
// all checks even if a read fails, and returns the first error.
func (q *queryRun) assessHardening(nodes []*fleet.Node) error {
	if !q.asked[inventoryspec.ScapSummaryType] && !q.asked[inventoryspec.ScapResultType] {
		return nil
	}
	q.asked[inventoryspec.ScapSummaryType] = true

	// These are the values in conditions such as Profile = 'cis'.
	profiles := q.comparedLiterals("profile")
	for i := range profiles {
		profiles[i] = strings.ToLower(profiles[i])
	}

	firstErr := q.requireScans(nodes, profiles)
	if q.asked[inventoryspec.ScapResultType] {
		q.requireValidResults(nodes)
	}
	for _, rule := range q.comparedLiterals("rule") {
		err := q.requireRule(nodes, rule, profiles)
		firstErr = cmp.Or(firstErr, err)
	}
	return firstErr
}

// scanProblems maps each profile that a host was scanned with to why that scan is unusable, or to "".
type scanProblems map[string]string

// requireScans records a doubt about each host that lacks a usable scan.
func (q *queryRun) requireScans(nodes []*fleet.Node, profiles []string) error {
	byHost := map[fleet.NodeID]scanProblems{}
	query := `
		SELECT node_id, lower(Profile), coalesce("Unknown", Stale, ''), Content, ContentSHA256, Tailoring, TailoringSHA256
		FROM "all hosts" n
		CROSS JOIN main.has_scap_summary h ON h."host id" = n.host
		JOIN main.row_scap_summary USING ("row id")
		WHERE ` + q.dayCondition()
	err := q.db.run(query, func(s *sqlite3.Stmt) error {
		id, profile, problem := fleet.NodeID(s.ColumnText(0)), s.ColumnText(1), s.ColumnText(2)
		if problem == "" && q.at == nil {
			problem = cmp.Or(
				whyContentReplaced(q.request.Store, s.ColumnText(3), s.ColumnText(4)),
				whyContentReplaced(q.request.Store, s.ColumnText(5), s.ColumnText(6)),
			)
		}
		if byHost[id] == nil {
			byHost[id] = scanProblems{}
		}
		byHost[id][profile] = problem
		return nil
	})

	// After an error, the hosts that were not read count as never scanned.
	for _, n := range nodes {
		q.doubts[n.ID] = cmp.Or(q.doubts[n.ID], byHost[n.ID].doubt(profiles))
	}
	return err
}

// whyContentReplaced returns why a scan no longer counts if another file was stored under the name of
// its content or tailoring file, or "". Removing the content adds no rules, so the scan then counts until its age limit.
func whyContentReplaced(store *state.Store, name, checksum string) string {
	v := store.Newest(fleet.HardeningContentType, name)
	if v == nil {
		return ""
	}
	content, err := scap.ParseContent(store.DefinedContent(v.Content))
	if err != nil {
		return "this voter cannot read the content " + name
	}

	change := verdict.Stale(verdict.Input{Name: "the checksum of " + name, Used: checksum, Current: content.SHA256})
	if change == "" {
		return ""
	}
	return change + ": run fleet hardening scan"
}

// doubt returns why a host's scans cannot answer a query about profiles, or "". If the query names
// no profiles, all of the host's scans must be usable.
func (problems scanProblems) doubt(profiles []string) string {
	if len(problems) == 0 {
		return "never scanned: run fleet hardening scan"
	}
	for _, profile := range profiles {
		if _, scanned := problems[profile]; !scanned {
			return "never scanned with the profile " + profile
		}
	}

	for _, profile := range slices.Sorted(maps.Keys(problems)) {
		relevant := profiles == nil || slices.Contains(profiles, profile)
		if relevant && problems[profile] != "" {
			return problems[profile]
		}
	}
	return ""
}

var scapResults = []string{"pass", "fail", "manual", "notapplicable", "informational", "error", "unknown"}

// requireValidResults records a doubt about every host if the query has a misspelled result, such
// as Result = 'failed'. That matches no rows, which would look like a pass.
func (q *queryRun) requireValidResults(nodes []*fleet.Node) {
	for _, result := range q.comparedLiterals("result") {
		if slices.Contains(scapResults, strings.ToLower(result)) {
			continue
		}
		for _, n := range nodes {
			q.doubts[n.ID] = fmt.Sprintf("no rule can have the result %.40q: use one of %s", result, strings.Join(scapResults, ", "))
		}
	}
}

// requireRule records a doubt about each host on which no scan has evaluated a rule. If profiles
// is not nil, only the scans with those profiles count.
func (q *queryRun) requireRule(nodes []*fleet.Node, rule string, profiles []string) error {
	checked := map[fleet.NodeID]bool{}
	query := `
		SELECT node_id, lower(Profile)
		FROM main.row_scap_result
		CROSS JOIN main.has_scap_result h USING ("row id")
		CROSS JOIN "all hosts" n ON n.host = h."host id"
		WHERE Rule = ? AND Result NOT IN ('manual', 'error', 'unknown') AND ` + q.dayCondition()
	err := q.db.run(query, func(s *sqlite3.Stmt) error {
		id, profile := fleet.NodeID(s.ColumnText(0)), s.ColumnText(1)
		if profiles == nil || slices.Contains(profiles, profile) {
			checked[id] = true
		}
		return nil
	}, rule)

	// After an error, the hosts that were not read count as unchecked.
	for _, n := range nodes {
		if !checked[n.ID] {
			q.doubts[n.ID] = cmp.Or(q.doubts[n.ID], fmt.Sprintf("no scan has checked the rule %.100s", rule))
		}
	}
	return err
}

// HasHardeningScans reports whether any host has reported a hardening scan.
func (d *DB) HasHardeningScans(ctx context.Context) (found bool, err error) {
	if d.exists() {
		err = d.read(ctx, `SELECT 1 FROM has_scap_summary WHERE "end day" IS NULL LIMIT 1`, func(*sqlite3.Stmt) { found = true })
	}
	return found, err
}
