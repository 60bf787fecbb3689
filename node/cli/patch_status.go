package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/definition"
)

// This file reads the stored patch state of hosts and decides how far it still counts.

func maxAgeFlag() cli.Flag {
	return &cli.StringFlag{Name: "max-age", Usage: "count a host as unknown if its patch scan is older than `DURATION`, such as 7d"}
}

// doubt is why a host's patch state is unknown, or "".
func (h *patchHost) doubt() string {
	switch {
	case h.Report == nil:
		return firstOf(h.Reason, "never scanned")
	case h.Silent:
		return firstOf(h.Reason, "not reporting")
	}
	return h.Report.Doubt()
}

func (h *patchHost) compliance() string {
	switch {
	case h.doubt() != "":
		return verdictUnknown
	case h.Report.Compliant():
		return verdictCompliant
	}
	return verdictNonCompliant
}

// eachRow passes every row of an ordered query to take, page by page, and returns the last page.
func eachRow(c *cli.Context, api *client.Client, sql string, take func(patch.Row)) (*fleet.QueryInventoryResult, error) {
	for rows := 0; ; {
		var a fleet.QueryInventoryResult
		req := fleet.QueryInventoryRequest{Query: fmt.Sprintf("%s LIMIT -1 OFFSET %d", sql, rows), At: c.String("at"), MaxRows: 10_000}
		if err := api.Call(c.Context, "QueryInventory", req, &a); err != nil {
			return nil, err
		}
		for _, cells := range a.Rows {
			row := patch.Row{}
			for i, column := range a.Columns {
				row[column] = cellText(cells[i])
			}
			take(row)
		}
		if rows += len(a.Rows); !a.More {
			return &a, nil
		}
	}
}

// asOf is the time that the state is shown for.
func (p *patching) asOf() time.Time {
	if day, err := time.Parse(time.DateOnly, p.c.String("at")); err == nil && day.AddDate(0, 0, 1).Before(p.now()) {
		return day.AddDate(0, 0, 1).Add(-time.Second)
	}
	return p.now()
}

// known reads the hosts' reports from the inventory.
func (p *patching) known() error {
	maxAge, err := durationFlag(p.c, "max-age")
	if err != nil {
		return err
	}
	noData := fleet.Errorf(fleet.Invalid, "no data for %s: the history of these hosts starts later", p.c.String("at"))
	if len(p.hosts) == 0 {
		return noData
	}
	past := p.c.String("at") != "" && p.c.String("at") < p.now().UTC().Format(time.DateOnly)
	for some := range slices.Chunk(slices.Sorted(maps.Keys(p.hosts)), 500) {
		ids := make([]string, len(some))
		for i, id := range some {
			ids[i] = sqlText(string(id))
		}
		of := " WHERE node_id IN (" + strings.Join(ids, ", ") + ") ORDER BY node_id"
		a, err := eachRow(p.c, p.api, "SELECT * FROM patch_summary"+of, func(row patch.Row) {
			if h := p.hosts[fleet.NodeID(row["node_id"])]; h != nil {
				if h.Report = row.Report(); past {
					h.PatchGroup = row["PatchGroup"]
				}
				if maxAge > 0 && p.asOf().Sub(h.Report.Ended) > maxAge {
					h.Report.Stale = firstOf(h.Report.Stale, "the scan is older than "+p.c.String("max-age")+"; run fleet patch scan")
				}
			}
		})
		if err != nil {
			return err
		}
		if a.NoData {
			return noData
		}
		if _, err := eachRow(p.c, p.api, "SELECT * FROM patch"+of+", Title", func(row patch.Row) {
			if h := p.hosts[fleet.NodeID(row["node_id"])]; h != nil && h.Report != nil { // else it was scanned since
				h.Report.Patches = append(h.Report.Patches, row.Patch())
			}
		}); err != nil {
			return err
		}
		for _, id := range some {
			p.hosts[id].Warnings = slices.Clone(a.Warnings)
		}
		for _, u := range a.Unknown {
			if h := p.hosts[u.InstanceId]; h != nil && h.Report != nil && !u.Current {
				h.Silent, h.Reason = true, unknownCause(u)
			}
		}
	}
	if !past { // which baselines applied on a past day is not stored
		return p.checkBaselines(true)
	}
	return nil
}

// checkBaselines compares the baseline of each report with the one that its host has now.
func (p *patching) checkBaselines(stored bool) error {
	all, err := p.api.Definitions(p.c.Context, fleet.DescribeDefinitionsRequest{Type: baselines.typ, Contents: true})
	if err != nil {
		return err
	}
	type claim struct{ system, group string }
	assigned, unassigned := map[claim]string{}, map[string]bool{"BaselineOverride": true}
	for _, v := range all.Definitions {
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil {
			continue // of a later release; patch commands report it
		}
		name := fmt.Sprintf("%s:%d", v.Name, v.Version)
		for _, group := range b.PatchGroups {
			assigned[claim{b.OperatingSystem, group}] = name
		}
		if b.Default {
			assigned[claim{system: b.OperatingSystem}] = name
		}
		unassigned[name] = !b.Default && len(b.PatchGroups) == 0
	}
	chosen, _ := fleet.CutSelector(p.c.String("baseline"))
	for _, h := range p.hosts {
		r := h.Report
		if r == nil || r.System() == "" {
			continue
		}
		warn := func(format string, args ...any) { h.Warnings = append(h.Warnings, fmt.Sprintf(format, args...)) }
		used, _ := fleet.CutSelector(r.Baseline)
		own := assigned[claim{r.System(), h.PatchGroup}]
		if own == "" && h.PatchGroup != "" && chosen == "" {
			warn("no %s baseline names the patch group %q (letter case matters); %s was used", r.System(), h.PatchGroup, r.Baseline)
		}
		switch own = firstOf(own, assigned[claim{system: r.System()}]); {
		case chosen != "" && !strings.EqualFold(chosen, used):
			warn("the baseline %s is not for %s; %s was used", chosen, r.System(), r.Baseline)
		case !stored || own == r.Baseline || own == "" && definition.BuiltIn(used):
		case unassigned[r.Baseline] && own == "":
			warn("scanned with %s instead of the default baseline", r.Baseline)
		default:
			r.Stale = firstOf(r.Stale, fmt.Sprintf("scanned with %s, but the baseline is now %s; run fleet patch scan", r.Baseline, firstOf(own, "the default")))
		}
	}
	return nil
}

// indexWait is how long a command waits for its results to reach the inventory.
const indexWait = 10 * time.Second

// awaitIndex lets a status, history or compliance command that follows see these results.
func (p *patching) awaitIndex() {
	waiting := map[string]time.Time{}
	for id, h := range p.hosts {
		if h.Report != nil && h.Report.Product != "" {
			waiting[string(id)] = h.Report.Ended
		}
	}
	for deadline := p.now().Add(indexWait); len(waiting) > 0; {
		_, err := eachRow(p.c, p.api, "SELECT node_id, ExecutionId, OperationEndTime FROM patch_summary ORDER BY 1", func(row patch.Row) {
			id, r := row["node_id"], row.Report()
			if ended, ok := waiting[id]; ok && (r.Command == p.hosts[fleet.NodeID(id)].CommandId || r.Ended.After(ended)) {
				delete(waiting, id)
			}
		})
		if len(waiting) > 0 && (err != nil || p.now().After(deadline) || !sleep.For(p.c.Context, 250*time.Millisecond)) {
			p.notes([]string{"fleet patch status does not have the results of " + count(len(waiting), "host") + " yet"})
			return
		}
	}
}

// hostsOfTheDay replaces the hosts with those that were in the fleet at --at: all of
// them, or those that are selected.
func (p *patching) hostsOfTheDay(all bool) error {
	selected := p.hosts
	p.hosts = map[fleet.NodeID]*patchHost{}
	_, err := eachRow(p.c, p.api, "SELECT node_id, node, labels->>'PatchGroup' AS PatchGroup FROM node ORDER BY 1", func(row patch.Row) {
		if id := fleet.NodeID(row["node_id"]); all || selected[id] != nil {
			p.hosts[id] = &patchHost{InstanceId: id, Name: firstOf(row["node"], string(id)), PatchGroup: row["PatchGroup"]}
		}
	})
	return err
}

func (e *env) patchStatus(c *cli.Context) error {
	p, err := e.newPatching(c, true)
	if err != nil {
		return err
	}
	defer p.api.Close()
	if c.IsSet("at") {
		if err := p.hostsOfTheDay(!slices.ContainsFunc([]string{"node", "target", "exclude", "label"}, c.IsSet)); err != nil {
			return err
		}
	}
	if err := p.known(); err != nil {
		return err
	}
	return p.printStatus()
}
