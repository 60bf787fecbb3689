package patching

import (
	"context"
	"fmt"
	"time"

	"fleet/node/api/client"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/operator/query"
)

// History is the packages that installations changed, newest first.
type History struct {
	Changes []patch.Row `json:"Changes"`
	Columns []string    `json:"-"` // the keys of a row, in order
	Unknown []string    `json:"-"` // hosts whose changes may be missing
}

// Changes returns the history of the host with an ID, or of all hosts. A zero since or
// limit does not restrict it.
func Changes(ctx context.Context, api *client.Client, host string, since time.Time, limit int) (*History, error) {
	sql := `SELECT strftime('%Y-%m-%dT%H:%M:%SZ', Time) AS Time, node AS Host, Name || '.' || Architecture AS Package, Action, OldVersion, NewVersion,
Result, Reboot, Operator, ExecutionId AS CommandId, node_id AS InstanceId, IDs, Reason FROM patch_change c WHERE true`
	if host != "" {
		sql += " AND node_id = " + query.Literal(host)
	}
	if !since.IsZero() {
		sql += " AND c.Time >= " + query.Literal(since.UTC().Format(time.DateTime))
	}
	sql += " ORDER BY 1 DESC, 2, node_id, 3, 4"
	if limit > 0 {
		sql = fmt.Sprintf("SELECT * FROM (%s LIMIT %d)", sql, limit)
	}
	h := &History{Changes: []patch.Row{}}
	a, err := query.EachRow(ctx, api, sql, "", func(row patch.Row) { h.Changes = append(h.Changes, row) })
	if query.Rejected(err) {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err).WithHint("package history requires upgraded voters; if they are already upgraded, narrow the request with a HOST or --since")
	} else if err != nil {
		return nil, err
	}
	h.Columns = a.Columns
	for _, u := range a.Unknown {
		if host == "" || host == string(u.InstanceId) {
			h.Unknown = append(h.Unknown, u.Name)
		}
	}
	return h, nil
}
