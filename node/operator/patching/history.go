package patching

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/operator/run"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

// Commands returns the newest scans and installations of the hosts with some IDs, or of all hosts.
func Commands(ctx context.Context, api *client.Client, hosts []string, limit int) (*ssm.ListCommandsResult, error) {
	all := []ssm.Command{}
	seen := map[string]bool{}
	for _, req := range commandRequests(hosts) {
		some, err := run.Newest(ctx, api, req, limit)
		if err != nil {
			return nil, err
		}
		for _, c := range some.Commands {
			if !seen[c.CommandId] {
				seen[c.CommandId] = true
				all = append(all, c)
			}
		}
	}

	slices.SortStableFunc(all, func(a, b ssm.Command) int { return cmp.Compare(b.RequestedDateTime, a.RequestedDateTime) })
	return &ssm.ListCommandsResult{Commands: all[:min(len(all), max(limit, 0))]}, nil
}

// commandRequests returns the requests that together list the patch commands of some hosts, or of all.
// Each can filter by only one document and one host.
func commandRequests(hosts []string) (requests []ssm.ListCommandsRequest) {
	const anyHost = ""
	if len(hosts) == 0 {
		hosts = []string{anyHost}
	}

	for _, name := range document.PatchDocuments {
		filters := []ssm.CommandFilter{{Key: "DocumentName", Value: name}}
		for _, host := range hosts {
			requests = append(requests, ssm.ListCommandsRequest{InstanceId: host, Filters: filters})
		}
	}
	return requests
}

// Sources names the reference hosts and the peers of a patch command.
func Sources(c *ssm.Command) (like, via string) {
	hosts := func(entry string) string {
		// patchspec.CarryVersions puts the host names on the third line.
		lines := strings.SplitN(entry, "\n", 4)
		if len(lines) < 3 {
			return ""
		}
		return lines[2]
	}
	peer := func(entry string) string { return patchwire.Peer(entry).String() }

	like = strings.Join(operator.Map(c.Parameters["Like"], hosts), ",")
	via = strings.Join(operator.Map(c.Parameters["Via"], peer), ",")
	return like, via
}

// History is the packages that installations changed, newest first.
type History struct {
	Changes []patchspec.Row `json:"Changes"`
	Columns []string        `json:"-"` // the keys of a row, in order
	Unknown []string        `json:"-"` // hosts whose changes may be missing
}

// Notes returns warnings about the history.
func (h *History) Notes() []string {
	if len(h.Unknown) == 0 {
		return nil
	}
	return []string{"changes may be missing for hosts that are offline or run an older release: " + nodeset.Fold(h.Unknown)}
}

// Changes returns the history of the hosts with some IDs, or of all hosts. A zero since or
// limit does not restrict it. Command IDs select the changes that those commands made.
func Changes(ctx context.Context, api *client.Client, hosts []string, since time.Time, limit int, commands ...string) (*History, error) {
	condition := "ExecutionId <> ''"
	if len(commands) > 0 {
		condition = "ExecutionId IN (" + strings.Join(operator.Map(commands, query.Literal), ", ") + ")"
	}
	return changesWhere(ctx, api, condition, hosts, since, limit)
}

// AllChanges is like Changes, but also returns the changes that no patch run made. Those have no CommandId.
func AllChanges(ctx context.Context, api *client.Client, hosts []string, since time.Time, limit int) (*History, error) {
	return changesWhere(ctx, api, "true", hosts, since, limit)
}

// changesWhere returns the changes that meet an SQL condition.
func changesWhere(ctx context.Context, api *client.Client, condition string, hosts []string, since time.Time, limit int) (*History, error) {
	sql := `SELECT strftime('%Y-%m-%dT%H:%M:%SZ', Time) AS Time, node AS Host, Name || '.' || Architecture AS Package, Action, OldVersion, NewVersion,
Result, Reboot, Operator, ExecutionId AS CommandId, node_id AS InstanceId, IDs, Reason FROM patch_change c WHERE ` + condition
	if len(hosts) > 0 {
		sql += " AND node_id IN (" + strings.Join(operator.Map(hosts, query.Literal), ", ") + ")"
	}
	if !since.IsZero() {
		sql += " AND c.Time >= " + query.Literal(since.UTC().Format(time.DateTime))
	}
	sql += " ORDER BY 1 DESC, 2, node_id, 3, 4"
	if limit > 0 {
		sql = fmt.Sprintf("SELECT * FROM (%s LIMIT %d)", sql, limit)
	}

	h := &History{Changes: []patchspec.Row{}}
	a, err := query.EachRow(ctx, api, sql, "", func(row patchspec.Row) { h.Changes = append(h.Changes, row) })
	if query.Rejected(err) {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err).
			WithHint("narrow the request with a SET or --since")
	}
	if err != nil {
		return nil, err
	}

	h.Columns = a.Columns
	for _, u := range a.Unknown {
		if len(hosts) == 0 || slices.Contains(hosts, string(u.InstanceId)) {
			h.Unknown = append(h.Unknown, u.Name)
		}
	}
	return h, nil
}
