package query

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/nodeset"
)

// FleetTables describe the hosts themselves, in addition to inventoryspec.Types.
var FleetTables = []inventoryspec.Type{
	{Table: "node", Help: "hosts, with their labels", Attributes: []inventoryspec.Attribute{
		{Name: "reported", Kind: inventoryspec.Moment, Help: "time of the host's last report"},
	}},
	{Table: "report", Help: "each host's last report of each type, and any collection error", Attributes: []inventoryspec.Attribute{
		{Name: "type", Help: "AWS:Application"},
		{Name: "table", Help: "table name; quote this column as \"table\""},
		{Name: "columns", Help: "column names, one per line"},
		{Name: "captured", Kind: inventoryspec.Moment, Help: "when the host last collected this data"},
		{Name: "problem", Help: "why the data is stale or missing"},
	}},
	{Table: "cve", Help: "vulnerabilities of installed and running packages; see fleet cve import", Attributes: []inventoryspec.Attribute{
		{Name: "CVE", Help: "CVE-2024-6387, or the ID of an advisory that names no CVE"},
		{Name: "Package", Help: "package name"},
		{Name: "Source", Help: "source package"},
		{Name: "Version", Help: "the affected version"},
		{Name: "Status", Help: "fix available, needs subscription, no fix yet, still running or unknown"},
		{Name: "FixedVersion", Help: "the first version with the fix, as the advisory states it"},
		{Name: "Severity", Help: "critical, high, medium, low or negligible; empty if not rated"},
		{Name: "Exploited", Kind: inventoryspec.Digits, Help: "1 if CISA lists it as exploited; empty if the catalog is not imported"},
		{Name: "Advisory", Help: "ID of the vendor's record"},
		{Name: "Running", Help: "kernel, or the programs that run a replaced version"},
		{Name: "AcceptedUntil", Kind: inventoryspec.Moment, Help: "end of the risk acceptance; empty if there is none"},
	}},
}

// CustomTables returns the custom inventory types of one host, or of all if host is empty.
func CustomTables(ctx context.Context, api *client.Client, host fleet.NodeID) ([]inventoryspec.Type, error) {
	var where string
	var only []fleet.NodeID
	if host != "" {
		where = " AND node_id = " + Literal(string(host))
		only = []fleet.NodeID{host}
	}
	a, err := Ask(ctx, api, fleet.QueryInventoryRequest{
		Query: `SELECT DISTINCT type, "table", columns FROM report WHERE type LIKE 'Custom:%' AND "table" <> ''` + where + " ORDER BY 2",
		Only:  only,
	})

	var all []inventoryspec.Type
	for _, row := range Texts(a) {
		t := inventoryspec.Type{Name: row[0], Table: row[1], Help: "custom table, from a file in the hosts' inventory directory"}
		for name := range strings.FieldsFuncSeq(row[2], func(r rune) bool { return r == '\n' }) {
			t.Attributes = append(t.Attributes, inventoryspec.Attribute{Name: name})
		}
		all = append(all, t)
	}
	return all, err
}

// Columns returns the attributes of a type together with the columns that every table has.
func Columns(t inventoryspec.Type) []inventoryspec.Attribute {
	leading := 0
	for _, a := range t.Attributes {
		if !a.Trailing {
			leading++
		}
	}

	columns := []inventoryspec.Attribute{{Name: "node", Help: "host name"}}
	columns = append(columns, t.Attributes[:leading]...)
	columns = append(columns,
		inventoryspec.Attribute{Name: "node_id", Help: "host ID"},
		inventoryspec.Attribute{Name: "labels", Help: "host labels: labels->>'role' = 'web'"},
	)
	return append(columns, t.Attributes[leading:]...)
}

// Tables returns the built-in tables and the custom ones. With an error, it still returns the former.
func Tables(ctx context.Context, api *client.Client) ([]inventoryspec.Type, error) {
	custom, err := CustomTables(ctx, api, "")
	return slices.Concat(FleetTables, inventoryspec.Types, custom), err
}

// TableNames returns the SQL names of tables.
func TableNames(tables []inventoryspec.Type) []string {
	return operator.Map(tables, func(t inventoryspec.Type) string { return t.Table })
}

// FindTables returns the tables with these type or table names.
func FindTables(tables []inventoryspec.Type, names []string) (found []inventoryspec.Type, err error) {
	for _, name := range names {
		i := slices.IndexFunc(tables, func(t inventoryspec.Type) bool {
			return strings.EqualFold(t.Name, name) || strings.EqualFold(t.Table, name)
		})
		if i < 0 {
			hint := "list them with: fleet query --schema"
			if s := nodeset.Nearest(TableNames(tables), name); s != "" {
				hint = "did you mean " + s + "? " + hint
			}
			return nil, fleet.Errorf(fleet.NotFound, "table %q not found", name).WithHint("%s", hint)
		}
		found = append(found, tables[i])
	}
	return found, nil
}

// tablesOf returns the named tables or, without names, the usual ones.
func tablesOf(tables []inventoryspec.Type, names []string, usual func(table string) bool) ([]inventoryspec.Type, error) {
	if len(names) > 0 {
		return FindTables(tables, names)
	}
	return slices.DeleteFunc(slices.Clone(tables), func(t inventoryspec.Type) bool { return !usual(t.Table) }), nil
}
