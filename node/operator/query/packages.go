package query

import (
	"strings"

	"fleet/node/fleet"
)

// PackageSQL returns the query for the hosts that have these packages. A * matches any text.
func PackageSQL(packages []string) string {
	var names []string
	for _, name := range packages {
		if strings.Contains(name, "*") {
			like := strings.NewReplacer(`\`, `\\`, "%", `\%`, "_", `\_`, "*", "%").Replace(name)
			names = append(names, "name LIKE "+Literal(like)+` ESCAPE '\'`)
		} else {
			names = append(names, "name = "+Literal(name))
		}
	}
	return "SELECT node, name AS package, FullVersion AS version, Architecture AS architecture FROM application WHERE " +
		strings.Join(names, " OR ") + " ORDER BY name, FullVersion, node"
}

// OutliersSQL returns the query for the packages in which a minority of the selected hosts differs.
func OutliersSQL(labels, without []fleet.LabelFilter) string {
	chosen := "1"
	for _, l := range labels {
		chosen += " AND " + labelSQL(l)
	}
	for _, l := range without {
		chosen += " AND NOT coalesce(" + labelSQL(l) + ", 0)"
	}
	return `WITH chosen AS MATERIALIZED (SELECT node, node_id FROM node WHERE ` + chosen + `),
has AS MATERIALIZED (SELECT DISTINCT node, node_id, Name AS name, FullVersion AS version FROM application WHERE node_id IN (SELECT node_id FROM chosen)),
told AS MATERIALIZED (SELECT DISTINCT node, node_id FROM has),
most AS (SELECT name, version, count(*) AS hosts FROM has GROUP BY 1, 2),
usual AS MATERIALIZED (SELECT name, group_concat(version, ', ') AS version FROM most WHERE hosts * 2 > (SELECT count(*) FROM told) GROUP BY 1)
SELECT h.node AS node, h.name AS package, h.version AS version, coalesce(u.version, '') AS "most have"
FROM has h JOIN most m ON m.name = h.name AND m.version = h.version LEFT JOIN usual u ON u.name = h.name
WHERE m.hosts * 2 < (SELECT count(*) FROM told)
UNION ALL
SELECT t.node, u.name, '', u.version FROM usual u CROSS JOIN told t WHERE NOT EXISTS (SELECT 1 FROM has h WHERE h.node_id = t.node_id AND h.name = u.name)
ORDER BY 1, 2, 3`
}

// labelSQL is a filter of labels in SQL.
func labelSQL(l fleet.LabelFilter) string {
	value := `(labels->>` + Literal(`$."`+l.Key+`"`) + `)`
	if len(l.Values) == 0 {
		return value + " IS NOT NULL"
	}
	var values []string
	for _, v := range l.Values {
		values = append(values, Literal(v))
	}
	return value + " IN (" + strings.Join(values, ", ") + ")"
}
