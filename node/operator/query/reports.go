package query

import (
	"context"
	"slices"
	"strconv"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/inventoryspec"
)

// A Report describes a host's last report of one type.
type Report struct {
	Type     string
	Table    string // empty for a custom file that could not be read
	Help     string
	Captured fleet.Instant // when the host collected it; 0 if it never did
	Problem  string        // why it is stale or missing

	Unsupported bool // the host cannot collect this type
}

// Reports returns a Report for each built-in type, whether or not the host has reported it,
// and for each of its custom types.
func Reports(ctx context.Context, api *client.Client, id fleet.NodeID) ([]Report, error) {
	result, err := Ask(ctx, api, fleet.QueryInventoryRequest{
		Query: `SELECT type, "table", problem, unixepoch(captured) FROM report WHERE node_id = ` + Literal(string(id)) + " ORDER BY 1",
		Only:  []fleet.NodeID{id},
	})
	if err != nil {
		return nil, err
	}

	// Start with an empty report of each built-in type, and fill in what the host has sent.
	all := operator.Map(inventoryspec.Types, func(t inventoryspec.Type) Report {
		return Report{Type: t.Name, Table: t.Table, Help: t.Help}
	})
	for _, row := range Texts(result) {
		typeName, table, problem, captured := row[0], row[1], row[2], row[3]

		i := slices.IndexFunc(all, func(r Report) bool { return r.Type == typeName })
		if i < 0 { // a custom type
			i = len(all)
			all = append(all, Report{Type: typeName, Table: table})
		}

		seconds, _ := strconv.ParseFloat(captured, 64) // 0 if it is NULL
		all[i].Captured = fleet.Instant(seconds)
		all[i].Problem = problem
		all[i].Unsupported = inventoryspec.Part{Problem: problem}.Unsupported()
	}

	// Only Windows hosts report Windows updates, so do not list that type as missing on the others.
	return slices.DeleteFunc(all, func(r Report) bool {
		neverReported := r.Captured == 0 && r.Problem == ""
		return r.Type == inventoryspec.WindowsUpdateType && neverReported
	}), nil
}
