package datasync

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/query"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

// completeReports omits the types that a host failed to collect. Their objects would claim that the
// host has no such entries.
const completeReports = "SELECT node_id, type, captured FROM report WHERE ifnull(problem, '') = ''"

// A report is one inventory type of one host.
type report struct {
	host     fleet.NodeID
	schema   *inventoryspec.Type
	captured string
}

func (r report) key() string {
	const layout = "%s/accountid=%s/region=%s/resourcetype=ManagedInstanceInventory/%s.json"
	return fmt.Sprintf(layout, r.schema.Name, ssm.Account, ssm.Region, r.host)
}

// listReports returns the reports of SSM's types and of custom ones.
func listReports(ctx context.Context, api *client.Client) ([]report, error) {
	const allHosts = ""
	custom, err := query.CustomTables(ctx, api, allHosts)
	if err != nil {
		return nil, err
	}

	schemas := map[string]*inventoryspec.Type{}
	for _, schema := range slices.Concat(inventoryspec.Types, custom) {
		// Hosts choose the names of custom types, and those become part of a key.
		isValidCustom := inventoryspec.CheckCustomName(schema.Name) == nil
		if isValidCustom || strings.HasPrefix(schema.Name, "AWS:") {
			schemas[schema.Name] = &schema
		}
	}

	rows, err := readRows(ctx, api, completeReports+" ORDER BY node_id, type")
	if err != nil {
		return nil, err
	}
	var reports []report
	for _, row := range rows {
		if schema := schemas[row["type"]]; schema != nil {
			reports = append(reports, report{host: fleet.NodeID(row["node_id"]), schema: schema, captured: row["captured"]})
		}
	}
	return reports, nil
}

// read returns the content of a report's object. found is false if the report has disappeared since
// it was listed, for example because the host was removed.
func (r report) read(ctx context.Context, api *client.Client) (content []byte, found bool, _ error) {
	ofHost := "node_id = " + query.Literal(string(r.host))
	rows, err := readRows(ctx, api, "SELECT * FROM "+r.schema.Table+" WHERE "+ofHost, r.host)
	if err != nil {
		return nil, false, err
	}

	// An empty report and a missing one both have no rows.
	if len(rows) == 0 {
		sql := completeReports + " AND " + ofHost + " AND type = " + query.Literal(r.schema.Name)
		listed, err := readRows(ctx, api, sql, r.host)
		return nil, len(listed) > 0, err
	}

	var lines bytes.Buffer
	encoder := json.NewEncoder(&lines)
	for _, row := range rows {
		if err := encoder.Encode(r.entry(row)); err != nil {
			return nil, false, err
		}
	}
	return lines.Bytes(), true, nil
}

// entry converts a row to one line of the object.
func (r report) entry(row patchspec.Row) map[string]string {
	entry := map[string]string{}
	for _, attribute := range r.schema.Attributes {
		value := row[inventoryspec.ColumnName(attribute.Name)]
		if attribute.Kind == inventoryspec.Moment {
			value = isoTime(value)
		}
		if value != "" {
			entry[attribute.Name] = value
		}
	}

	// These come last, so that a custom attribute cannot replace them.
	entry["resourceId"] = string(r.host)
	entry["captureTime"] = isoTime(r.captured)
	entry["schemaVersion"] = inventoryspec.SchemaVersionOf(r.schema.Name)
	return entry
}

// isoTime converts a time from SQLite's format to SSM's. It returns any other text unchanged.
func isoTime(text string) string {
	t, err := time.Parse(time.DateTime, text)
	if err != nil {
		return text
	}
	return t.Format(time.RFC3339)
}

func readRows(ctx context.Context, api *client.Client, sql string, only ...fleet.NodeID) ([]patchspec.Row, error) {
	const today = ""
	var rows []patchspec.Row
	_, err := query.EachRow(ctx, api, sql, today, func(row patchspec.Row) { rows = append(rows, row) }, only...)
	return rows, err
}
