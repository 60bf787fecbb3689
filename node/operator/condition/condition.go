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

// systemsQuery has one row for each system, however many hosts there are.
const systemsQuery = `SELECT group_concat(node_id) AS hosts, PlatformName, PlatformVersion FROM instance GROUP BY 2, 3 ORDER BY 2, 3`

// Read returns the condition of each host that the caller can read. A host for which the result has
// no entry is unknown: it has joined since.
func Read(ctx context.Context, api *client.Client) (map[fleet.NodeID]*Host, error) {
	var systems []patchspec.Row
	reads, readCtx := errgroup.WithContext(ctx)
	reads.Go(func() error {
		_, err := query.EachRow(readCtx, api, systemsQuery, today, func(row patchspec.Row) { systems = append(systems, row) })
		return err
	})

	var all hosts
	reads.Go(func() (err error) {
		all, err = readProblems(readCtx, api, "")
		return err
	})
	if err := reads.Wait(); err != nil {
		return nil, err
	}

	for _, row := range systems {
		name := systemName(row["PlatformName"], row["PlatformVersion"])
		for id := range strings.SplitSeq(row["hosts"], ",") {
			all.of(fleet.NodeID(id)).System = name
		}
	}
	return all, nil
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
