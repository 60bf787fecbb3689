// Package condition reads from the inventory what each host runs, and what is wrong with it: full
// file systems, failed services, and desired state that is not in effect.
package condition

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/query"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
)

// Host is the condition of one host, as of its last report.
type Host struct {
	System   string    // such as "Debian 12"; empty if the host has not reported it
	Problems []Problem // the severe ones first
	Doubt    string    // why it may have other problems; empty if its data is current
}

// These queries have few rows, however many hosts there are. The column "hosts" lists their IDs.
const (
	systemsQuery  = `SELECT group_concat(node_id) AS hosts, PlatformName, PlatformVersion FROM instance GROUP BY 2, 3 ORDER BY 2, 3`
	measuredQuery = `SELECT group_concat(DISTINCT node_id) AS hosts FROM mount WHERE UsedPercent IS NOT NULL`
)

// Read returns the condition of each host that the caller can read. A host for which the result has
// no entry is unknown: it has joined since.
func Read(ctx context.Context, api *client.Client) (map[fleet.NodeID]*Host, error) {
	var all hosts
	var systems, measured map[fleet.NodeID]patchspec.Row

	reads, ctx := errgroup.WithContext(ctx)
	reads.Go(func() (err error) {
		all, err = readProblems(ctx, api, "")
		return err
	})
	reads.Go(func() (err error) {
		systems, err = readGrouped(ctx, api, systemsQuery)
		return err
	})
	reads.Go(func() (err error) {
		measured, err = readGrouped(ctx, api, measuredQuery)
		return err
	})
	if err := reads.Wait(); err != nil {
		return nil, err
	}

	for id, row := range systems {
		all.of(id).System = systemName(row["PlatformName"], row["PlatformVersion"])
	}
	for id, h := range all {
		if measured[id] == nil && h.Doubt == "" { // as in a container, whose root is an overlay
			h.Doubt = "no file system could be measured"
		}
	}
	return all, nil
}

// readGrouped runs a query with the column "hosts", and returns the row of each host.
func readGrouped(ctx context.Context, api *client.Client, sql string) (map[fleet.NodeID]patchspec.Row, error) {
	result, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: sql, MaxRows: fleet.MaxHosts, RowsOnly: true})
	if err != nil {
		return nil, err
	}

	rows := map[fleet.NodeID]patchspec.Row{}
	for _, cells := range query.Texts(result) {
		row := patchspec.Row{}
		for i, column := range result.Columns {
			row[column] = cells[i]
		}
		for _, id := range strings.FieldsFunc(row["hosts"], func(r rune) bool { return r == ',' }) {
			rows[fleet.NodeID(id)] = row
		}
	}
	return rows, nil
}

// ProblemsOf returns the problems of one host, the severe ones first.
func ProblemsOf(ctx context.Context, api *client.Client, id fleet.NodeID) ([]Problem, error) {
	all, err := readProblems(ctx, api, id)
	if err != nil {
		return nil, err
	}
	return all.of(id).Problems, nil
}

// systemName shortens "Debian GNU/Linux" and "12" to "Debian 12".
func systemName(platform, version string) string {
	return strings.TrimSpace(strings.TrimSuffix(platform, " GNU/Linux") + " " + version)
}

const today = ""

type hosts map[fleet.NodeID]*Host

// of returns a host's entry, and adds it if it is missing.
func (all hosts) of(id fleet.NodeID) *Host {
	if all[id] == nil {
		all[id] = &Host{}
	}
	return all[id]
}

// An answer is what the query of one check returned.
type answer struct {
	rows    map[fleet.NodeID][]patchspec.Row
	unknown []fleet.UnknownFacts
}

// readProblems runs all checks on one host or, if only is empty, on all hosts.
func readProblems(ctx context.Context, api *client.Client, only fleet.NodeID) (hosts, error) {
	answers := make([]answer, len(checks))
	reads, ctx := errgroup.WithContext(ctx)
	for i, c := range checks {
		reads.Go(func() (err error) {
			answers[i], err = c.ask(ctx, api, only)
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}

	all := hosts{}
	for i, c := range checks {
		all.add(c, answers[i])
	}
	for _, h := range all {
		slices.SortStableFunc(h.Problems, SevereFirst)
	}
	return all, nil
}

func (c check) ask(ctx context.Context, api *client.Client, only fleet.NodeID) (answer, error) {
	sql := c.sql
	var ids []fleet.NodeID
	if only != "" {
		sql += " AND node_id = " + query.Literal(string(only))
		ids = append(ids, only)
	}

	a := answer{rows: map[fleet.NodeID][]patchspec.Row{}}
	take := func(row patchspec.Row) {
		id := fleet.NodeID(row["node_id"])
		a.rows[id] = append(a.rows[id], row)
	}
	lastPage, err := query.EachRow(ctx, api, sql+" ORDER BY 1, 2", today, take, ids...)
	if err != nil {
		return a, err
	}
	a.unknown = lastPage.Unknown
	return a, nil
}

func (all hosts) add(c check, a answer) {
	for id, rows := range a.rows {
		h := all.of(id)
		h.Problems = append(h.Problems, c.describe(rows))
	}

	for _, u := range a.unknown {
		hasNone := c.optional && inventoryspec.Part{Problem: u.Problem}.Unsupported()
		if h := all.of(u.InstanceId); !hasNone && h.Doubt == "" {
			h.Doubt = query.UnknownCause(u)
		}
	}
}
