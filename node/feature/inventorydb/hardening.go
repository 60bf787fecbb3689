package inventorydb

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
)

// assessHardening makes hosts unknown that lack a usable scan, if the query reads scans. A query
// that names profiles needs those, and any other query needs all that the host has.
func (a *queryRun) assessHardening(nodes []*fleet.Node) error {
	if !a.asked[inventoryspec.ScapSummaryType] && !a.asked[inventoryspec.ScapResultType] {
		return nil
	}
	a.asked[inventoryspec.ScapSummaryType] = true

	named := a.named("profile")
	for i := range named {
		named[i] = strings.ToLower(named[i])
	}

	scans := map[fleet.NodeID]map[string]string{} // by host and profile: why the scan is unusable, or ""
	err := a.db.run(`SELECT node_id, lower(Profile), coalesce("Unknown", Stale, '') FROM "all hosts" n CROSS JOIN main.has_scap_summary h ON h."host id" = n.host
JOIN main.row_scap_summary USING ("row id") WHERE `+a.when(), func(s *sqlite3.Stmt) error {
		id, profile := fleet.NodeID(s.ColumnText(0)), s.ColumnText(1)
		if scans[id] == nil {
			scans[id] = map[string]string{}
		}
		scans[id][profile] = s.ColumnText(2)
		return nil
	})

	for _, n := range nodes {
		own := scans[n.ID]
		doubt := ""
		if own == nil {
			doubt = "never scanned: run fleet hardening scan"
		}
		for _, profile := range named {
			if _, ok := own[profile]; !ok {
				doubt = cmp.Or(doubt, "never scanned with the profile "+profile)
			}
		}
		for _, profile := range slices.Sorted(maps.Keys(own)) {
			if named == nil || slices.Contains(named, profile) {
				doubt = cmp.Or(doubt, own[profile])
			}
		}
		a.doubts[n.ID] = cmp.Or(a.doubts[n.ID], doubt)
	}

	// A misspelled result matches no rows, which would look like a pass.
	for _, result := range a.named("result") {
		if !a.asked[inventoryspec.ScapResultType] || slices.Contains(scapResults, strings.ToLower(result)) {
			continue
		}
		for _, n := range nodes {
			a.doubts[n.ID] = fmt.Sprintf("no rule can have the result %.40q: use one of %s", result, strings.Join(scapResults, ", "))
		}
	}

	for _, rule := range a.named("rule") {
		ruleErr := a.requireRule(nodes, rule, named)
		err = cmp.Or(err, ruleErr)
	}
	return err
}

var scapResults = []string{"pass", "fail", "manual", "notapplicable", "informational", "error", "unknown"}

// requireRule makes hosts unknown whose scans of some profiles, or of any, do not include a rule.
func (a *queryRun) requireRule(nodes []*fleet.Node, rule string, profiles []string) error {
	checked := map[fleet.NodeID]bool{}
	err := a.db.run(`SELECT node_id, lower(Profile) FROM main.row_scap_result CROSS JOIN main.has_scap_result h USING ("row id") CROSS JOIN "all hosts" n ON n.host = h."host id"
WHERE Rule = ? AND Result NOT IN ('manual', 'error', 'unknown') AND `+a.when(), func(s *sqlite3.Stmt) error {
		if profiles == nil || slices.Contains(profiles, s.ColumnText(1)) {
			checked[fleet.NodeID(s.ColumnText(0))] = true
		}
		return nil
	}, rule)

	for _, n := range nodes {
		if !checked[n.ID] {
			a.doubts[n.ID] = cmp.Or(a.doubts[n.ID], fmt.Sprintf("no scan has checked the rule %.100s", rule))
		}
	}
	return err
}

// HasHardeningScans reports whether any host has reported a hardening scan.
func (f *Facts) HasHardeningScans(ctx context.Context) (found bool, err error) {
	if f.exists() {
		err = f.read(ctx, `SELECT 1 FROM has_scap_summary WHERE "end day" IS NULL LIMIT 1`, func(*sqlite3.Stmt) { found = true })
	}
	return found, err
}
