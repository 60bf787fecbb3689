package targets

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/trust/ops"
)

const maxWhereRows = 100_000

// Where narrows the selection to the hosts that an inventory query returns. The query
// is a SELECT with a node or node_id column, or just the part after FROM. The result
// has the query's warnings and the selected hosts whose inventory is unknown.
func (s *Selection) Where(ctx context.Context, api *client.Client, sql string) (*fleet.QueryInventoryResult, error) {
	sql = strings.TrimSpace(sql)
	isFullQuery := regexp.MustCompile(`(?i)^(SELECT\b|WITH\b|--|/\*)`).MatchString(sql)
	if !isFullQuery {
		sql = "SELECT node_id FROM " + sql
	}

	var result fleet.QueryInventoryResult
	req := fleet.QueryInventoryRequest{Query: sql, MaxRows: maxWhereRows}
	if err := ops.QueryInventory.Call(ctx, api, req, &result); err != nil {
		if !fleet.QueryFailed.In(err) && !fleet.QuerySyntax.In(err) {
			err = fmt.Errorf("query: %w", err)
		}
		if fleet.QuerySyntax.In(err) {
			err = fleet.Errorf(fleet.KindOf(err), "%w", err).
				WithHint(`use TABLE WHERE CONDITION, such as "application WHERE name = 'bash'", or a full SELECT`)
		}
		return nil, operator.InOption("where", err)
	}
	if result.More {
		err := operator.Usagef("query returns more than %d rows", maxWhereRows).WithHint("use SELECT DISTINCT node_id FROM ...")
		return nil, operator.InOption("where", err)
	}

	column := slices.IndexFunc(result.Columns, func(name string) bool {
		return strings.EqualFold(name, "node_id") || strings.EqualFold(name, "node")
	})
	if column < 0 {
		return nil, operator.InOption("where", operator.Usagef("query must return a node or node_id column"))
	}
	found := map[string]bool{}
	for _, row := range result.Rows {
		found[operator.CellText(row[column])] = true
	}

	// The query covers more than the selection, so drop the other hosts with unknown inventory.
	selected := NamesByID(s.Nodes)
	result.Unknown = slices.DeleteFunc(result.Unknown, func(u fleet.UnknownFacts) bool {
		_, isSelected := selected[u.InstanceId]
		return !isSelected
	})
	result.Hosts = len(s.Nodes)

	err := s.Keep(func(n fleet.NodeView) bool { return isListed(n, found) })
	return &result, err
}

// isListed reports whether a set of names or IDs has a host. A name that looks like an ID does not
// count, because a host can name itself after another host's ID.
func isListed(n fleet.NodeView, listed map[string]bool) bool {
	byName := listed[n.Name] && !isID(n.Name)
	return byName || listed[string(n.InstanceId)]
}
