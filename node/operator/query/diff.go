package query

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/nodeset"
)

// comparedColumns are the key columns that identify a row, and the value columns that are compared.
type comparedColumns struct{ keys, values []string }

// diffColumns has the tables that can be compared.
var diffColumns = map[string]comparedColumns{
	"instance":    {keys: []string{"PlatformName"}, values: []string{"PlatformVersion", "AgentVersion", "TimeZone"}},
	"application": {keys: []string{"Name", "Architecture"}, values: []string{"FullVersion"}},
	"kernel":      {keys: []string{"Running"}, values: []string{"Release"}},
	"service":     {keys: []string{"Name"}, values: []string{"Status", "StartType"}},
	"port":        {keys: []string{"Protocol", "Address", "Port"}, values: []string{"Program", "Owner"}},
	"mount":       {keys: []string{"Path"}, values: []string{"FileSystem", "Options"}},
	"user":        {keys: []string{"Name"}, values: []string{"UID", "Shell", "Groups", "Password"}},
	"certificate": {keys: []string{"Path", "Subject"}, values: []string{"Fingerprint"}},
	"timer":       {keys: []string{"Name"}, values: []string{"Schedule", "Command", "Enabled"}},
	"file":        {keys: []string{"Path"}, values: []string{"SHA256", "Mode", "Owner"}},
	"patch":       {keys: []string{"Title"}, values: []string{"State"}},

	"windows_update": {keys: []string{"HotFixId"}, values: []string{"Description"}},
}

// DiffTables returns the named tables, or those that Diff compares by default.
func DiffTables(names []string) ([]inventoryspec.Type, error) {
	return tablesOf(inventoryspec.Types, names, func(name string) bool {
		_, ok := diffColumns[name]
		return ok && name != "file" && name != "patch" && name != "windows_update"
	})
}

// Past is the end of a day or, if Time is set, a time on that day. The zero value is the present.
type Past struct {
	Day  string
	Time fleet.Instant
}

// PastAt returns the state at a time, or at the end of the day before if only daily history is left.
func PastAt(ctx context.Context, api *client.Client, at time.Time) (past Past, notes []string, err error) {
	past = Past{Day: at.UTC().Format(time.DateOnly), Time: fleet.InstantOf(at.UnixNano())}

	// A trivial query shows whether the voter can still rewind the inventory to that time.
	_, err = Ask(ctx, api, fleet.QueryInventoryRequest{Query: "SELECT 1", Rewind: past.Time})
	if !Rejected(err) {
		return past, nil, err
	}

	day := at.UTC().AddDate(0, 0, -1).Format(time.DateOnly)
	return Past{Day: day}, []string{"only daily history is available for that time: comparing with the end of " + day + " (UTC)"}, nil
}

// Diff returns the rows in which host a, as of past, differs from host b as it is now. A row has
// the table, the key and both values, such as: application, "bash amd64", "5.1-2", "5.2-1".
// A value is empty if that host lacks the key.
func Diff(ctx context.Context, api *client.Client, tables []inventoryspec.Type, a, b *fleet.NodeView,
	past Past) (*fleet.QueryInventoryResult, error) {
	out := &fleet.QueryInventoryResult{
		Columns: []string{"table", "what", cmp.Or(past.Day, a.Name), b.Name},
		Rows:    [][]any{},
		Unknown: []fleet.UnknownFacts{},
		Hosts:   2,
	}
	if past.Day != "" && a.InstanceId == b.InstanceId {
		out.Hosts = 1
	}

	// These requests only select the time. fetchKeyedRows adds the query.
	now := fleet.QueryInventoryRequest{}
	then := fleet.QueryInventoryRequest{Rewind: past.Time}
	if past.Time == 0 {
		then.At = past.Day
	}

	hasHistory := false // the inventory covers host a at that time
	for _, t := range tables {
		by, ok := diffColumns[t.Table]
		if !ok {
			return nil, operator.Usagef("cannot compare hosts by %s", t.Table)
		}

		left, err := fetchKeyedRows(ctx, api, t.Table, by, a.InstanceId, then, out)
		if err != nil {
			return nil, err
		}
		right, err := fetchKeyedRows(ctx, api, t.Table, by, b.InstanceId, now, out)
		if err != nil {
			return nil, err
		}

		// A past day without rows has no inventory. A rewind starts from the present, so there
		// an empty table means that all current rows were added since.
		allAddedSince := past.Time != 0 && len(right) > 0
		if len(left) > 0 || allAddedSince {
			hasHistory = true
		}
		out.Rows = append(out.Rows, differingRows(t.Table, left, right)...)
	}

	if past.Day != "" && !hasHistory {
		return nil, fleet.Errorf(fleet.NotFound, "no inventory found for %s on %s", a.Name, past.Day).
			WithHint("specify a later day with --since DATE")
	}
	return out, nil
}

// differingRows returns the rows of Diff for one table, sorted by key.
func differingRows(table string, left, right map[string]string) (rows [][]any) {
	both := maps.Clone(left)
	maps.Copy(both, right)
	for _, key := range slices.SortedFunc(maps.Keys(both), nodeset.Compare) {
		if left[key] != right[key] {
			rows = append(rows, []any{table, key, left[key], right[key]})
		}
	}
	return rows
}

// fetchKeyedRows returns a host's rows in a table as a map from the key columns to the value columns.
// If the host's data is not current, it also adds the host to all.Unknown, once.
func fetchKeyedRows(ctx context.Context, api *client.Client, table string, by comparedColumns, host fleet.NodeID,
	req fleet.QueryInventoryRequest, all *fleet.QueryInventoryResult) (map[string]string, error) {
	req.MaxRows = 100_000
	columns := strings.Join(slices.Concat(by.keys, by.values), ", ")
	req.Query = "SELECT " + columns + " FROM " + table + " WHERE node_id = " + Literal(string(host)) + " ORDER BY 1, 2"
	a, err := Ask(ctx, api, req)
	if err != nil {
		return nil, err
	}

	isHost := func(u fleet.UnknownFacts) bool { return u.InstanceId == host }
	for _, u := range a.Unknown {
		if isHost(u) && !slices.ContainsFunc(all.Unknown, isHost) {
			all.Unknown = append(all.Unknown, u)
		}
	}

	rows := map[string]string{}
	for _, texts := range Texts(a) {
		n := len(by.keys)
		key := strings.TrimSpace(strings.Join(texts[:n], " "))
		value := strings.TrimSpace(strings.Join(texts[n:], " "))
		if value == "" {
			value = "yes" // an empty value would look like a missing row
		}
		if rows[key] != "" { // such as a package that is installed in two versions
			value = rows[key] + ", " + value
		}
		rows[key] = value
	}
	return rows, nil
}
