package query

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/inventoryspec"
	"fleet/node/trust/ops"
)

// Host is the inventory of one host.
type Host struct {
	Parts   []Part
	Unknown []fleet.UnknownFacts // set if its inventory is not current

	id  fleet.NodeID
	all bool // no types were named
}

// Part is a host's rows of one type, without empty values.
type Part struct {
	Type    string              `json:"Type"`
	Rows    []map[string]string `json:"Rows"`
	Schema  inventoryspec.Type  `json:"-"`
	More    bool                `json:"-"` // the rows are truncated
	Unknown string              `json:"-"` // why the rows are not current, such as a missing patch scan
}

// onlyByName lists the tables that OfHost leaves out by default.
var onlyByName = []string{
	"application", "association", "file", "patch", "patch_summary", "patch_change", "service",
	"session_policy", "windows_update", "repository", "replaced", "scap_summary", "scap_result", "component", "file_pattern",
}

// OfHost returns the named types of a host's inventory. By default it returns all types except
// long lists such as packages, files and services. at is a past day, or empty for the current
// state.
func OfHost(ctx context.Context, api *client.Client, id fleet.NodeID, types []string, at string) (*Host, error) {
	custom, err := CustomTables(ctx, api, id)
	if err != nil {
		return nil, err
	}
	tables, err := tablesOf(slices.Concat(inventoryspec.Types, custom), types, func(name string) bool {
		return !slices.Contains(onlyByName, name)
	})
	if err != nil {
		return nil, err
	}

	h := &Host{id: id, all: len(types) == 0}
	for _, t := range tables {
		result, err := Ask(ctx, api, fleet.QueryInventoryRequest{
			Query: "SELECT * FROM " + t.Table + " WHERE node_id = " + Literal(string(id)),
			At:    at,
			Only:  []fleet.NodeID{id},
		})
		if err != nil {
			return nil, err
		}
		h.addPart(t, result)
	}
	return h, nil
}

// addPart adds the result of the query for one table.
func (h *Host) addPart(table inventoryspec.Type, result *fleet.QueryInventoryResult) {
	part := Part{Type: table.Name, Rows: []map[string]string{}, Schema: table, More: result.More}
	for _, row := range Texts(result) {
		part.Rows = append(part.Rows, reportedValues(result.Columns, row))
	}

	unknown := result.Unknown // has the host if its data is not current
	if len(unknown) > 0 {
		part.Unknown = UnknownCause(unknown[0])
	}
	h.Parts = append(h.Parts, part)

	// A Problem explains why this table is not current. Without one, the host itself is not
	// reporting, which affects all of its tables.
	if slices.ContainsFunc(unknown, func(u fleet.UnknownFacts) bool { return u.Problem == "" }) {
		h.Unknown = unknown
	}
}

// reportedValues returns a row's values by column, except those that are empty or identify the host.
func reportedValues(columns, row []string) map[string]string {
	const hostNameColumn = 0

	values := map[string]string{}
	for i, text := range row {
		identifiesHost := i == hostNameColumn || columns[i] == "node_id" || columns[i] == "labels"
		if text != "" && !identifiesHost {
			values[columns[i]] = text
		}
	}
	return values
}

// Problems returns a note for each type that the host cannot collect now, out of those that were named.
func (h *Host) Problems(ctx context.Context, api *client.Client, name string) (notes []string, err error) {
	result, err := Ask(ctx, api, fleet.QueryInventoryRequest{
		Query: "SELECT type, problem FROM report WHERE problem <> '' AND problem NOT LIKE 'not supported%' AND node_id = " + Literal(string(h.id)),
		Only:  []fleet.NodeID{h.id},
	})
	if err != nil {
		return nil, err
	}

	for _, row := range Texts(result) {
		typ, problem := row[0], row[1]
		if h.all || slices.ContainsFunc(h.Parts, func(p Part) bool { return p.Type == typ }) {
			notes = append(notes, fmt.Sprintf("%s cannot report %s: %s", name, typ, problem))
		}
	}
	return notes, nil
}

// collectAtOnce is the number of hosts per collection request.
const collectAtOnce = 100

// Collect makes hosts collect their inventory now, and waits for it.
func Collect(ctx context.Context, api *client.Client, nodes []fleet.NodeView) (*fleet.CollectInventoryResult, error) {
	all := &fleet.CollectInventoryResult{Nodes: []fleet.CollectedInventory{}}
	for some := range slices.Chunk(nodes, collectAtOnce) {
		var req fleet.CollectInventoryRequest
		req.InstanceIds = operator.Map(some, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId })
		var part fleet.CollectInventoryResult
		if err := ops.CollectInventory.Call(ctx, api, req, &part); err != nil {
			return nil, err
		}
		all.Nodes = append(all.Nodes, part.Nodes...)
	}
	return all, nil
}
