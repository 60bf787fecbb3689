package facts

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// assessHardening makes hosts unknown that lack a usable scan, if the query reads scans. A query
// that names profiles needs those, and any other query needs all that the host has.
func (a *queryRun) assessHardening(nodes []*fleet.Node) error {
	if !a.asked[inventory.ScapSummaryType] && !a.asked[inventory.ScapResultType] {
		return nil
	}
	a.asked[inventory.ScapSummaryType] = true
	scans, named := map[fleet.NodeID]map[string]string{}, []string(nil)
	if m := profileCondition.FindStringSubmatch(a.q.Query); m != nil {
		named = []string{strings.ToLower(m[1])}
	}
	err := a.db.run(`SELECT node_id, lower(Profile), coalesce("Unknown", Stale, '') FROM "all hosts" n CROSS JOIN main.has_scap_summary h ON h."host id" = n.host
JOIN main.row_scap_summary USING ("row id") WHERE `+a.when(), func(s *sqlite3.Stmt) error {
		id, profile := fleet.NodeID(s.ColumnText(0)), s.ColumnText(1)
		if scans[id] == nil {
			scans[id] = map[string]string{}
		}
		if scans[id][profile] = s.ColumnText(2); !slices.Contains(named, profile) && strings.Contains(strings.ToLower(a.q.Query), "'"+profile+"'") {
			named = append(named, profile)
		}
		return nil
	})
	for _, n := range nodes {
		doubt, own := "", scans[n.ID]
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
	return err
}

// profileCondition finds a profile even if no host has it, for example because it is misspelled.
var profileCondition = lazyregexp.New(`(?i)\bprofile"?\s*==?\s*'([^']{1,200})'`)

// HasHardeningScans reports whether any host has reported a hardening scan.
func (f *Facts) HasHardeningScans(ctx context.Context) (found bool, err error) {
	if f.exists() {
		err = f.read(ctx, `SELECT 1 FROM has_scap_summary WHERE "end day" IS NULL LIMIT 1`, func(*sqlite3.Stmt) { found = true })
	}
	return found, err
}
