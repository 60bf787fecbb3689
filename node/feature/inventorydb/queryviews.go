package inventorydb

// Users query views such as "application", which do not exist in the index file. The file has two
// tables for each inventory type: row_TYPE has the distinct rows of all hosts, and has_TYPE records
// which host had which row on which days.
//
// Each query therefore gets temporary views that join those tables with the hosts of the queried day
// (queryRun.at, which is nil for the present). Creating all of them would be slow, so the text of the
// query is searched for the names that it may use. A false match only costs time.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// createViews creates the tables and views that users query.
func (q *queryRun) createViews(tables []*table) error {
	if err := q.db.Exec(`CREATE TEMP TABLE "all hosts"(host INTEGER PRIMARY KEY, node TEXT COLLATE NOCASE, node_id TEXT, labels TEXT, reported INTEGER);
CREATE TEMP TABLE "log hosts"(host INTEGER PRIMARY KEY, node TEXT COLLATE NOCASE, node_id TEXT, labels TEXT, reported INTEGER);
CREATE TEMP VIEW node AS SELECT node, node_id, labels, datetime(reported, 'unixepoch') AS reported FROM "all hosts";
CREATE TEMP VIEW report AS SELECT n.node, p.type COLLATE NOCASE AS type, t."table", t.attributes AS columns,
	datetime(p.captured / 1000000000, 'unixepoch') AS captured, p.problem, n.node_id, n.labels
FROM part p JOIN "all hosts" n ON n.host = p.host LEFT JOIN type t ON t.name = p.type`); err != nil {
		return err
	}

	// Labels and the two indexes take most of the time in a large fleet, so they are made only if the
	// query can use them. SELECT * and NATURAL JOIN use columns without naming them.
	query := strings.ToLower(q.request.Query)
	wholeRows := q.request.before != nil || strings.Contains(query, "*") || strings.Contains(query, "natural")
	usesLabels := wholeRows || strings.Contains(query, "labels")
	if err := q.insertHosts(query, usesLabels); err != nil {
		return err
	}

	var views strings.Builder
	mentionsNodeName := strings.Count(query, "node") > strings.Count(query, "node_id") // each "node_id" contains "node"
	if wholeRows || mentionsNodeName {
		views.WriteString(`CREATE INDEX temp."all hosts by name" ON "all hosts"(node);`)
	}
	if wholeRows || strings.Contains(query, "node_id") || strings.Contains(query, AssociationTable) {
		views.WriteString(`CREATE INDEX temp."all hosts by ID" ON "all hosts"(node_id);`)
	}
	for _, t := range tables {
		switch {
		case !strings.Contains(query, t.Table): // skip unused views, which are slow to create
		case q.usesAssociationRows(t):
			if err := q.createAssessed(t); err != nil {
				return err
			}
		default:
			views.WriteString(q.createViewSQL(t))
		}
	}
	return q.db.Exec(views.String())
}

// insertHosts fills the table "all hosts" with the hosts of the queried day. If the query reads the log
// of patch changes, it also fills "log hosts" with all current and removed hosts. query is in lower case.
func (q *queryRun) insertHosts(query string, usesLabels bool) error {
	indexed := map[fleet.NodeID]indexedHost{}
	err := q.db.run("SELECT id, node, made FROM host WHERE "+q.onlyHostsCondition(), func(s *sqlite3.Stmt) error {
		id := fleet.NodeID(s.ColumnText(1))
		indexed[id] = indexedHost{key: s.ColumnInt64(0), reported: s.ColumnInt64(2) / int64(time.Second)}
		return nil
	})
	if err != nil {
		return err
	}

	// The hosts of the queried day come first. Those that follow are for "log hosts".
	nodes := q.nodes()
	members := len(nodes)
	if strings.Contains(query, changeTable) { // a removed host's patch changes are kept
		nodes = append(nodes, q.request.Store.Nodes()...)
		for _, r := range q.request.Store.Removals() {
			nodes = append(nodes, &r.Node)
		}
	}

	for i, n := range q.filterVisible(q.filterByOnly(nodes)) {
		into := `"all hosts"`
		if i >= members {
			into = `"log hosts"`
		}

		host, hasReported := indexed[n.ID]
		if !hasReported {
			host.key = -1 - int64(i) // unique, and negative so that it matches no inventory rows
		}
		if err := q.insertHost(into, n, host, usesLabels); err != nil {
			return err
		}
	}
	return nil
}

// indexedHost is a host's entry in the index.
type indexedHost struct {
	key      int64 // the "host id" of its inventory rows
	reported any   // the Unix seconds of its last report, or nil for SQL's NULL
}

// insertHost adds a host to the table into. Its labels are left empty unless usesLabels is set.
func (q *queryRun) insertHost(into string, n *fleet.Node, host indexedHost, usesLabels bool) error {
	labels := "{}"
	if usesLabels && len(n.Labels) > 0 {
		encoded, err := json.Marshal(n.Labels)
		if err != nil {
			return err
		}
		labels = string(encoded)
	}
	return q.db.run("INSERT OR IGNORE INTO "+into+" VALUES(?, ?, ?, ?, ?)", nil,
		host.key, n.Name, string(n.ID), labels, host.reported)
}

// dayCondition returns the SQL condition that selects the rows of a has_ table, aliased as h, that
// were current on the queried day.
func (q *queryRun) dayCondition() string {
	if q.at == nil {
		return `h."end day" IS NULL`
	}
	return fmt.Sprintf(`h."from day" <= %[1]d AND (h."end day" IS NULL OR h."end day" > %[1]d)`, *q.at)
}

// createViewSQL returns the statement that creates the user's view of a table. In essence:
//
//	CREATE TEMP VIEW application AS SELECT n.node, r.Name, ..., n.node_id, n.labels
//	FROM has_application h JOIN row_application r JOIN "all hosts" n WHERE h."end day" IS NULL
func (q *queryRun) createViewSQL(t *table) string {
	var leading, trailing strings.Builder
	for _, attribute := range t.Attributes {
		if attribute.Trailing {
			trailing.WriteString(", " + q.viewColumnSQL(t, attribute))
		} else {
			leading.WriteString(", " + q.viewColumnSQL(t, attribute))
		}
	}

	has, hosts := `"has_`+t.Table+`"`, "all hosts"
	if t.Table == changeTable {
		hosts = "log hosts"
	} else if q.request.Rewind != 0 { // the query is about an earlier time of day
		has = rewindSubquery(t, time.Unix(0, q.request.Rewind.Nanos()))
	}

	columns := "n.node" + leading.String() + ", n.node_id, n.labels" + trailing.String()
	return fmt.Sprintf(`CREATE TEMP VIEW "%s" AS SELECT %s
FROM %s h JOIN "row_%s" r ON r."row id" = h."row id" JOIN "%s" n ON n.host = h."host id" WHERE %s;
`, t.Table, columns, has, t.Table, hosts, q.dayCondition())
}

// viewColumnSQL returns one column of a view, such as r."Name" AS "Name". Timestamps (kind Moment)
// differ by host, so they come from the has_ table, which stores them as Unix seconds.
func (q *queryRun) viewColumnSQL(t *table, attribute inventoryspec.Attribute) string {
	name := sqlite3.QuoteIdentifier(attribute.Name)
	if attribute.Kind == inventoryspec.Moment {
		value := q.maskedColumnSQL(t, attribute, "datetime(h."+name+", 'unixepoch')")
		return value + " AS " + name
	}

	value := q.maskedColumnSQL(t, attribute, "r."+name)
	alias := sqlite3.QuoteIdentifier(inventoryspec.ColumnName(attribute.Name))
	return value + collation(t.Table, attribute.Name) + " AS " + alias
}

// nodes returns the fleet's hosts on the queried day. For a past day, it also sets q.hostsOfDay.
func (q *queryRun) nodes() []*fleet.Node {
	if q.at == nil && len(q.request.Only) > 0 {
		var some []*fleet.Node
		for _, id := range slices.Compact(slices.Sorted(slices.Values(q.request.Only))) {
			if n := q.request.Store.Node(id); n != nil {
				some = append(some, n)
			}
		}
		return q.filterVisible(some)
	}

	all := q.request.Store.Nodes()
	if q.at == nil {
		return q.filterVisible(all)
	}

	// For a past day, add the hosts that were removed since, and drop those that joined since.
	for _, r := range q.request.Store.Removals() {
		if dayOf(time.Unix(0, r.At)) > *q.at {
			all = append(all, &r.Node)
		}
	}
	joinedLater := func(n *fleet.Node) bool { return dayOf(time.Unix(0, n.Enrolled)) > *q.at }
	all = slices.DeleteFunc(q.filterVisible(all), joinedLater)
	q.hostsOfDay = len(all)
	return q.filterByOnly(all)
}

// filterByOnly drops the hosts that Only leaves out.
func (q *queryRun) filterByOnly(nodes []*fleet.Node) []*fleet.Node {
	only := map[fleet.NodeID]bool{}
	for _, id := range q.request.Only {
		only[id] = true
	}
	return slices.DeleteFunc(nodes, func(n *fleet.Node) bool { return len(only) > 0 && !only[n.ID] })
}

// filterVisible drops the hosts that the request excludes or the scope hides.
func (q *queryRun) filterVisible(nodes []*fleet.Node) []*fleet.Node {
	excluded := map[fleet.NodeID]bool{}
	for _, id := range q.request.Exclude {
		excluded[id] = true
	}
	return slices.DeleteFunc(nodes, func(n *fleet.Node) bool {
		if excluded[n.ID] {
			return true
		}
		return q.request.Scope != nil && !q.request.Scope.Host(n.ID)
	})
}

// onlyHostsCondition is the SQL condition that selects the rows of the table "host" that Only names.
func (q *queryRun) onlyHostsCondition() string {
	if len(q.request.Only) == 0 {
		return allRows
	}
	list, _ := json.Marshal(q.request.Only) // strings cannot fail
	return "host.node IN (SELECT value FROM json_each(" + sqlite3.Quote(string(list)) + "))"
}
