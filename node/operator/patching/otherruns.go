package patching

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/spec/patchspec"
)

// A rollout that stops and is resumed consists of two runs. Undoing the second one leaves the
// update on the canaries, which got it in the first. The package history reveals such hosts.

// lastUpgradesSQL takes a list of package names and a list of versions. It looks at each host's last
// change of those packages: beside max(), SQLite takes the other columns from the newest row.
// A failed upgrade counts with any version, because distributions number the same update differently.
const lastUpgradesSQL = `SELECT DISTINCT node, ExecutionId FROM (
	SELECT node, ExecutionId, Action, Result, Name || '.' || Architecture || ' ' || NewVersion AS Line, max(Time)
	FROM patch_change WHERE Name IN (%s) GROUP BY node_id, Name, Architecture
) WHERE ExecutionId <> '' AND Action = 'upgrade' AND (Line IN (%s) OR Result = 'Failed') ORDER BY 1, 2`

// OtherInstallations finds the commands of other runs that installed the updates which a plan
// reverts. It returns the names of the hosts that still have them, by command ID.
func (u *Undo) OtherInstallations(ctx context.Context, api *client.Client, planned *Set) (map[string][]string, error) {
	names := map[string]bool{}
	versions := map[string]bool{}
	for _, h := range planned.Hosts {
		if h.Report == nil {
			continue
		}
		for _, line := range h.Report.Held {
			target, err := patchspec.ParseTarget(line)
			if err != nil {
				return nil, err
			}
			names[target.Name] = true
			versions[line] = true
		}
	}

	hostsByCommand := map[string][]string{}
	if len(versions) == 0 {
		return hostsByCommand, nil
	}

	sql := fmt.Sprintf(lastUpgradesSQL, sqlList(names), sqlList(versions))
	_, err := query.EachRow(ctx, api, sql, "", func(row patchspec.Row) {
		command := row["ExecutionId"]
		hostsByCommand[command] = append(hostsByCommand[command], row["node"])
	})
	if err != nil {
		return nil, err
	}

	for _, own := range u.Run.Commands {
		delete(hostsByCommand, string(own))
	}
	return hostsByCommand, nil
}

// sqlList returns the members of a set as comma-separated literals.
func sqlList(set map[string]bool) string {
	members := slices.Sorted(maps.Keys(set))
	return strings.Join(operator.Map(members, query.Literal), ", ")
}
