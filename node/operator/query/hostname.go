package query

import (
	"context"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
)

// Hostname returns the system hostname that a host last reported, or "" if it is unknown.
func Hostname(ctx context.Context, api *client.Client, id fleet.NodeID) string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	var name string
	sql := "SELECT ComputerName FROM instance WHERE node_id = " + Literal(string(id))
	if _, err := EachRow(ctx, api, sql, "", func(row patchspec.Row) { name = row["ComputerName"] }, id); err != nil {
		return ""
	}
	return name
}
