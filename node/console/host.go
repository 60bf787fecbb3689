package console

// The routes for the page of a single host. Most of them read its inventory: the facts that the host
// reports to the voters, with one table for each type, such as its disks or its packages.

import (
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/fleet"
	"fleet/node/operator/condition"
	"fleet/node/operator/query"
	"fleet/node/operator/sessions"
	"fleet/node/operator/targets"
	"fleet/node/spec/warning"
)

var hostRoutes = slices.Concat(hostEditRoutes, []Route{
	read("host.find", lookUpHost),
	read("host.summary", summarizeHost),
	action("host.collect", collectInventory),
	read("host.reports", listHostReports),
	read("host.inventory", getHostInventory),
	read("host.changes", listHostChanges),
	read("host.warningTitles", listWarningTitles),
})

// maxHostNamesakes limits the hosts that are listed for an ambiguous name.
const maxHostNamesakes = 200

type hostLookup struct {
	Host string // a name or an ID
}

type hostMatches struct {
	Hosts  []fleet.NodeView // several if the name is ambiguous
	Total  int
	Shells shells
}

func lookUpHost(ctx context.Context, c *caller, req hostLookup) (hostMatches, error) {
	name := strings.TrimSpace(req.Host)
	const brief = false // include the host's live status
	host, err := targets.OneOrRemoved(ctx, c.api, name, brief)
	if isAmbiguous := fleet.KindOf(err) == fleet.Conflict; isAmbiguous {
		return listHostsNamed(ctx, c, name)
	}
	if err != nil {
		return hostMatches{}, err
	}

	shells, err := c.shellsOn(ctx, []fleet.NodeView{*host})
	return hostMatches{Hosts: []fleet.NodeView{*host}, Total: 1, Shells: shells}, err
}

// listHostsNamed returns the hosts that have a name or, if there are none, the removed hosts that had it.
func listHostsNamed(ctx context.Context, c *caller, name string) (hostMatches, error) {
	all, err := targets.Describe(ctx, c.api, fleet.DescribeNodesRequest{Nodes: []string{name}})
	if targets.IsMissing(err) {
		all, err = targets.Describe(ctx, c.api, fleet.DescribeNodesRequest{Nodes: []string{name}, Removed: true})
	}
	return hostMatches{Hosts: first(all, maxHostNamesakes), Total: len(all)}, err
}

type hostRef struct{ ID fleet.NodeID }

// A hostTable is a host's rows of one inventory type.
type hostTable struct {
	Columns []queryColumn
	Rows    []map[string]string
	More    bool   // the rows are truncated
	Unknown string // why the rows are not current
}

type hostInventory struct {
	Tables map[string]hostTable // by name
	Notes  []string             // why they are not current
}

type hostInventoryRequest struct {
	ID    fleet.NodeID
	Table string
}

func (c *caller) hostInventory(ctx context.Context, id fleet.NodeID, tables ...string) (hostInventory, error) {
	const present = "" // rather than a past day
	h, err := query.OfHost(ctx, c.api, id, tables, present)
	if err != nil {
		return hostInventory{}, err
	}

	inv := hostInventory{
		Tables: map[string]hostTable{},
		Notes:  query.UnknownNotes(&fleet.QueryInventoryResult{Unknown: h.Unknown, Hosts: 1}, time.Now()),
	}
	for i, part := range h.Parts {
		inv.Tables[tables[i]] = hostTable{
			Columns: queryColumnsOf(part.Schema.Attributes),
			Rows:    part.Rows,
			More:    part.More,
			Unknown: part.Unknown,
		}
	}

	problems, err := h.Problems(ctx, c.api, "the host")
	inv.Notes = append(inv.Notes, problems...)
	return inv, err
}

func getHostInventory(ctx context.Context, c *caller, req hostInventoryRequest) (hostInventory, error) {
	return c.hostInventory(ctx, req.ID, req.Table)
}

func listHostReports(ctx context.Context, c *caller, req hostRef) ([]query.Report, error) {
	return query.Reports(ctx, c.api, req.ID)
}

type hostSummary struct {
	Inventory hostInventory
	Captured  map[string]fleet.Instant // by table; it lacks those that the host has never reported
	Problems  []condition.Problem
	Sessions  string // the session policy
}

var summaryTables = []string{"instance", "system", "kernel", "disk", "mount", "service"}

func summarizeHost(ctx context.Context, c *caller, req hostRef) (s hostSummary, _ error) {
	reads, readCtx := errgroup.WithContext(ctx)
	reads.Go(func() (err error) {
		s.Inventory, err = c.hostInventory(readCtx, req.ID, summaryTables...)
		return err
	})
	reads.Go(func() (err error) {
		s.Captured, err = c.captureTimes(readCtx, req.ID)
		return err
	})
	reads.Go(func() (err error) {
		s.Problems, err = condition.ProblemsOf(readCtx, c.api, req.ID)
		return err
	})
	reads.Go(func() error {
		s.Sessions = sessions.PolicyOf(readCtx, c.api, req.ID).String()
		return nil
	})

	err := reads.Wait()
	return s, err
}

// captureTimes returns when a host captured each table that it has reported.
func (c *caller) captureTimes(ctx context.Context, id fleet.NodeID) (map[string]fleet.Instant, error) {
	reports, err := query.Reports(ctx, c.api, id)
	times := map[string]fleet.Instant{}
	for _, r := range reports {
		if r.Captured != 0 {
			times[r.Table] = r.Captured
		}
	}
	return times, err
}

// collectInventory makes a host report its inventory now.
func collectInventory(ctx context.Context, c *caller, req hostRef) (none, error) {
	defer c.problems.invalidate()
	result, err := query.Collect(ctx, c.api, []fleet.NodeView{{InstanceId: req.ID}})
	if err != nil {
		return none{}, err
	}
	for _, n := range result.Nodes {
		if n.Problem != "" {
			return none{}, fleet.Errorf(fleet.Unavailable, "%s", n.Problem)
		}
	}
	return none{}, nil
}

// listWarningTitles returns the title of each warning by its code, which is all that a host reports.
func listWarningTitles(context.Context, *caller, none) (map[string]string, error) {
	titles := map[string]string{}
	for _, code := range warning.Codes() {
		kind, _ := warning.Of(code) // every listed code is known
		titles[code] = kind.Title
	}
	return titles, nil
}

type hostChangesRequest struct {
	ID    fleet.NodeID
	Since string
}

type hostChanges struct {
	Rows  [][]string // table, item, before, now
	Total int
	Notes []string
}

const maxHostChanges = 10_000

func listHostChanges(ctx context.Context, c *caller, req hostChangesRequest) (hostChanges, error) {
	const brief = true // omit the host's live status
	host, err := targets.One(ctx, c.api, string(req.ID), brief)
	if err != nil {
		return hostChanges{}, err
	}
	past, notes, err := query.Since(ctx, c.api, req.Since, time.Now())
	if err != nil {
		return hostChanges{}, err
	}
	tables, err := query.DiffTables(nil) // the default tables
	if err != nil {
		return hostChanges{}, err
	}

	// Diff compares one host in the past with another in the present. Here they are the same.
	diff, err := query.Diff(ctx, c.api, tables, host, host, past)
	if err != nil {
		return hostChanges{}, err
	}
	rows := query.Texts(diff)
	notes = append(notes, query.UnknownNotes(diff, time.Now())...)
	return hostChanges{Rows: first(rows, maxHostChanges), Total: len(rows), Notes: notes}, nil
}
