package compliance

// A compliance rule is an SQL query that returns a row for each violation. This file turns those rows
// into a verdict for every host. Each host starts as compliant, or as unknown if its data is missing or
// stale, and becomes non-compliant if a row is about it. A row may identify its host only by name, so
// hosts that share a name need further queries.
//
// The parameter at is a past day, or empty for the current state.

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/trust/ops"
)

// ruleVerdicts runs a rule's query and returns a verdict for every host.
func ruleVerdicts(ctx context.Context, api *client.Client, at, sql string) (hosts []Verdict, warnings []string, err error) {
	f, err := runRule(ctx, api, at, fleet.QueryInventoryRequest{Query: sql, ListNodes: true})
	if err != nil {
		return nil, nil, err
	}

	// The next two steps update the elements of hosts through the pointers in named.
	hosts, named := f.initialVerdicts()
	if err := resolveDuplicateNames(ctx, api, at, sql, named); err != nil {
		return nil, nil, err
	}
	others := f.markViolations(named)
	return slices.Concat(hosts, others), f.Warnings, nil
}

// findings is the result of a rule's query.
type findings struct {
	fleet.QueryInventoryResult
	rows map[foundHost][]map[string]any
}

// foundHost identifies the host in a result row. The ID is empty unless the rule selects node_id.
type foundHost struct{ id, name string }

// runRule runs a rule's query, and groups the rows by host. It rejects a result that cannot show
// which hosts comply.
func runRule(ctx context.Context, api *client.Client, at string, req fleet.QueryInventoryRequest) (*findings, error) {
	f := &findings{rows: map[foundHost][]map[string]any{}}
	req.At = at
	req.MaxRows = fleet.MaxHosts // every host may break a rule
	if err := ops.QueryInventory.Call(ctx, api, req, &f.QueryInventoryResult); err != nil {
		return nil, err
	}

	column := func(name string) int {
		return slices.IndexFunc(f.Columns, func(s string) bool { return strings.EqualFold(s, name) })
	}
	nameColumn, idColumn := column("node"), column("node_id")
	pastDayWithoutHosts := req.At != "" && f.Hosts == 0
	switch {
	case nameColumn < 0:
		return nil, fleet.Errorf(fleet.Invalid, "the query must return a column named node").WithHint("SELECT node, ... FROM ...")
	case f.More: // hosts in the truncated rows would count as compliant
		return nil, fleet.Errorf(fleet.Invalid, "the query returns more than %d rows: use SELECT DISTINCT node to list each host once", len(f.Rows))
	case f.NoData, pastDayWithoutHosts:
		return nil, fleet.Errorf(fleet.Invalid, "no data for %s: the history starts later", req.At)
	}

	for _, row := range f.Rows {
		host := foundHost{name: operator.CellText(row[nameColumn])}
		if idColumn >= 0 {
			host.id = operator.CellText(row[idColumn])
		}
		f.rows[host] = append(f.rows[host], valuesByColumn(f.Columns, row))
	}
	return f, nil
}

// valuesByColumn converts a row to a map. Joins repeat column names, so a repeated name gets
// underscores until it is unique.
func valuesByColumn(columns []string, row []any) map[string]any {
	values := map[string]any{}
	for i, key := range columns {
		for {
			if _, taken := values[key]; !taken {
				break
			}
			key += "_"
		}
		values[key] = row[i]
	}
	return values
}

// A verdictIndex finds verdicts by host ID or by lowercase name, because a rule need not select IDs.
// Names are not unique, so a name can have several verdicts.
type verdictIndex map[string][]*Verdict

// lookUp returns the verdicts that a row can be about: by ID if the row has one, or else by name.
func (index verdictIndex) lookUp(host foundHost) []*Verdict {
	if host.id != "" {
		return index[host.id]
	}
	return index[strings.ToLower(host.name)]
}

// initialVerdicts returns each host as compliant, or as unknown if the voter lacks its data: a
// rule's query returns only violations. named points into hosts.
func (f *findings) initialVerdicts() (hosts []Verdict, named verdictIndex) {
	hosts = make([]Verdict, len(f.Nodes))
	named = verdictIndex{}
	for i, n := range f.Nodes {
		hosts[i] = Verdict{ID: n.InstanceId, Name: n.Name, Status: patching.Compliant}
		if n.Captured != 0 {
			hosts[i].Captured = time.Unix(0, n.Captured.Nanos())
		}

		id, name := string(n.InstanceId), strings.ToLower(n.Name)
		named[id] = append(named[id], &hosts[i])
		if name != id {
			named[name] = append(named[name], &hosts[i])
		}
	}

	for _, u := range f.Unknown {
		for _, h := range named[string(u.InstanceId)] {
			h.Status, h.Reason = patching.Unknown, query.UnknownCause(u)
		}
	}
	return hosts, named
}

// markViolations makes the hosts in named non-compliant if the result has rows for them. It returns
// verdicts for the remaining rows, which are about removed hosts or names that match no host.
func (f *findings) markViolations(named verdictIndex) (others []Verdict) {
	for found, rows := range f.rows {
		matches := named.lookUp(found)
		switch len(matches) {
		case 0:
			others = append(others, Verdict{ID: fleet.NodeID(found.id), Name: found.name, Status: patching.NonCompliant, Rows: rows})
		case 1:
			matches[0].Status = patching.NonCompliant
			matches[0].Rows = rows
		default:
			markAmbiguousViolation(matches, rows)
		}
	}
	return others
}

// markAmbiguousViolation handles rows that have only a name, which several hosts share. Unless
// resolveDuplicateNames has found the offenders among them, all of them become non-compliant.
func markAmbiguousViolation(hosts []*Verdict, rows []map[string]any) {
	resolved := slices.ContainsFunc(hosts, func(h *Verdict) bool { return h.Rows != nil })
	if resolved {
		return
	}

	for _, h := range hosts {
		h.Status, h.Rows = patching.NonCompliant, rows
		h.Reason = "several hosts have this name: select node_id in the rule to tell them apart"
	}
}

// maxNamesakes is the most hosts with the same name ("namesakes") that resolveDuplicateNames tells
// apart. Each one costs an extra query.
const maxNamesakes = 16

// resolveDuplicateNames determines which of the hosts that share a name break a rule. Most
// rules select, group or join by name, so it runs the rule with one such host at a time.
// Round N keeps the Nth host of each name and excludes its namesakes. The verdicts in named
// are updated in place.
//
// For example, if hosts A and B are both named web1, the first round hides B from the rule, so any
// row for web1 is about A. The second round hides A.
func resolveDuplicateNames(ctx context.Context, api *client.Client, at, sql string, named verdictIndex) error {
	for round := range maxNamesakes {
		kept, excluded := named.splitNamesakes(round)
		if len(kept) == 0 {
			break
		}

		f, err := runRule(ctx, api, at, fleet.QueryInventoryRequest{Query: sql, Exclude: excluded})
		if err != nil {
			return err
		}

		for _, h := range kept {
			withoutID := f.rows[foundHost{name: h.Name}]
			withID := f.rows[foundHost{id: string(h.ID), name: h.Name}]
			rows := slices.Concat(withoutID, withID)
			if len(rows) > 0 {
				h.Status, h.Rows = patching.NonCompliant, rows
			}
		}
	}
	return nil
}

// splitNamesakes keeps the nth host of each shared name, and excludes the others of that name.
func (index verdictIndex) splitNamesakes(n int) (kept []*Verdict, excluded []fleet.NodeID) {
	for _, group := range index {
		if len(group) < 2 || len(group) > maxNamesakes {
			continue
		}
		for i, h := range group {
			if i == n {
				kept = append(kept, h)
			} else {
				excluded = append(excluded, h.ID)
			}
		}
	}
	return kept, excluded
}
