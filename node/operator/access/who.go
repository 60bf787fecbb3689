package access

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/trust/ops"
)

// Who lists all access to some hosts, or to all if ids is empty, by host name. An empty account matches all.
func Who(ctx context.Context, api *client.Client, ids []string, account string) ([]fleet.HostAccess, error) {
	all := []fleet.HostAccess{}
	for _, batch := range hostBatches(ids) {
		req := fleet.DescribeHostAccessRequest{Nodes: batch, Account: account}
		rows, err := operator.List(ctx, api, ops.DescribeHostAccess, &req, &req.NextToken,
			func(p *fleet.DescribeHostAccessResult) ([]fleet.HostAccess, string) { return p.Access, p.NextToken })
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}

	slices.SortStableFunc(all, func(a, b fleet.HostAccess) int { return cmp.Compare(a.Host, b.Host) })
	return all, nil
}

// hostBatches splits hosts into the lists of single requests. No hosts stands for all, and needs one request.
func hostBatches(ids []string) [][]string {
	const perRequest = 1000
	if len(ids) == 0 {
		return [][]string{nil}
	}
	return slices.Collect(slices.Chunk(ids, perRequest))
}

// AccountsText names the accounts of a row.
func AccountsText(a *fleet.HostAccess) string {
	text := cmp.Or(strings.Join(a.Accounts, " "), "any")
	if len(a.Groups) > 0 {
		text += " (groups " + strings.Join(a.Groups, " ") + ")"
	}
	return text
}

// WhoRecords returns rows for a CSV file, with a heading. Times are in UTC.
func WhoRecords(all []fleet.HostAccess) [][]string {
	records := [][]string{{"host", "id", "who", "kind", "accounts", "allows", "via", "role", "lease", "how", "until"}}
	for i := range all {
		a := &all[i]
		records = append(records, []string{
			a.Host, string(a.InstanceId), a.Who, a.Kind, AccountsText(a), a.Allows, a.Via, a.Role, string(a.Lease), a.How, utcText(a.Until),
		})
	}
	return records
}

func utcText(t fleet.Instant) string {
	if t == 0 {
		return ""
	}
	return time.Unix(0, t.Nanos()).UTC().Format(time.RFC3339)
}
