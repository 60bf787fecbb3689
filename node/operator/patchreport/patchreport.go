// Package patchreport combines the outcomes of patch runs with the hosts' package history and
// present patch state, and renders that as text, CSV and HTML.
package patchreport

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
)

// Report describes some runs: those with problems first, and then the newest.
type Report struct {
	Made  time.Time `json:"Made"`
	Runs  []Run     `json:"Runs"`
	Notes []string  `json:"Notes,omitempty"`

	present *patching.Set // the hosts of the runs

	// AddOverview sets these.
	overview         *patching.Overview
	overviewIsOfRuns bool // it does not cover the whole fleet
	trend            []trendPoint
}

// Run is one run, with the worst hosts first.
type Run struct {
	fleet.PatchRun
	Summary string `json:"Summary"`
	Hosts   []Host `json:"Hosts"`
}

// Host is what a run did on one host, and what is left to do there now.
type Host struct {
	fleet.PatchRunHost
	Changes []Change `json:"Changes"`

	Missing     []string `json:"Missing"`
	NeedsReboot bool     `json:"NeedsReboot"`
	ToMerge     []string `json:"ToMerge,omitempty"`
	Stopped     []string `json:"Stopped,omitempty"` // services that patching has left down
	Unknown     string   `json:"Unknown,omitempty"` // why these lists may be incomplete

	Exposure        *fleet.HostExposure `json:"Exposure,omitempty"` // absent without advisory data
	ExposureUnknown string              `json:"ExposureUnknown,omitempty"`
}

// Change is a row of the package history.
type Change struct {
	Package    string `json:"Package"`
	Action     string `json:"Action"`
	OldVersion string `json:"OldVersion,omitempty"`
	NewVersion string `json:"NewVersion,omitempty"`
	Result     string `json:"Result"`
}

// Problem reports whether the host needs attention.
func (h *Host) Problem() bool {
	// Outcomes lists the worst first.
	badOutcome := slices.Index(patchwire.Outcomes, h.Outcome) <= slices.Index(patchwire.Outcomes, fleet.PatchIncomplete)
	return h.Drained || len(h.Stopped) > 0 || h.Warning != "" || badOutcome
}

// Problem reports whether the run needs attention.
func (r *Run) Problem() bool {
	return r.Reason != "" || slices.ContainsFunc(r.Hosts, func(h Host) bool { return h.Problem() })
}

// Read returns the report of the runs that req selects. Without Since, that is one run.
func Read(ctx context.Context, api *client.Client, req fleet.DescribePatchRunsRequest, now time.Time) (*Report, error) {
	runs, err := patching.Runs(ctx, api, req)
	if err != nil {
		return nil, err
	}
	var nodes []fleet.NodeView
	for _, run := range runs {
		for _, h := range run.Hosts {
			nodes = append(nodes, fleet.NodeView{InstanceId: h.InstanceId, Name: h.Name})
		}
	}

	report := &Report{Made: now.UTC().Truncate(time.Second), Runs: []Run{}}
	present := patching.NewSet(nodes, now)
	report.present = present
	const addOtherHosts = false
	if err := loadPresentState(ctx, api, present, addOtherHosts); err != nil { // the outcomes are still worth having
		report.Notes = append(report.Notes, "the hosts' patch state cannot be read: "+err.Error())
		clear(present.Hosts)
	}

	for _, run := range runs {
		changes, err := changesOf(ctx, api, run.Commands)
		if err != nil {
			report.Notes = append(report.Notes, fmt.Sprintf("the package changes of run %.8s cannot be read: %v", run.RunId, err))
		}
		report.Runs = append(report.Runs, newRun(run, changes, present))
	}
	if err := report.addExposure(ctx, api, slices.Collect(maps.Keys(present.Hosts))); err != nil {
		report.Notes = append(report.Notes, "the hosts' vulnerabilities cannot be read: "+err.Error())
	}

	slices.SortStableFunc(report.Runs, func(a, b Run) int { return trueFirst(a.Problem(), b.Problem()) })
	return report, nil
}

// loadPresentState drops the hosts that have left the fleet from set, and loads the others' reports.
func loadPresentState(ctx context.Context, api *client.Client, set *patching.Set, addOtherHosts bool) error {
	if err := set.HostsOfTheDay(ctx, api, addOtherHosts); err != nil {
		return err
	}
	if len(set.Hosts) == 0 {
		return nil
	}
	return set.Load(ctx, api, patching.MaxAge{})
}

// addExposure adds the known vulnerabilities of hosts, if the fleet has advisory data.
func (r *Report) addExposure(ctx context.Context, api *client.Client, hosts []fleet.NodeID) error {
	sets, _ := definitions.All(ctx, api, fleet.AdvisoriesType) //nolint:errcheck // the report omits what the caller cannot read
	if len(sets) == 0 || len(hosts) == 0 {
		return nil
	}
	found, err := api.Exposure(ctx, fleet.DescribeExposureRequest{Only: hosts, ByHost: true})
	if err != nil {
		return err
	}

	exposure := map[fleet.NodeID]*fleet.HostExposure{}
	for i, h := range found.ByHost {
		exposure[h.InstanceId] = &found.ByHost[i]
	}
	unknown := map[fleet.NodeID]string{}
	for _, u := range found.Unknown {
		unknown[u.InstanceId] = query.UnknownCause(u)
	}

	for _, run := range r.Runs {
		for i, h := range run.Hosts {
			run.Hosts[i].Exposure = exposure[h.InstanceId]
			run.Hosts[i].ExposureUnknown = unknown[h.InstanceId]
		}
	}
	return nil
}

// trueFirst orders true before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	default:
		return 1
	}
}

// changesByInvocation holds rows of the package history. A key is a command ID and a host ID.
type changesByInvocation map[[2]string][]patchspec.Row

// changesOf returns the package history of some commands.
func changesOf(ctx context.Context, api *client.Client, commands []fleet.CommandID) (changesByInvocation, error) {
	changes := changesByInvocation{}
	if len(commands) == 0 {
		return changes, nil
	}

	// Select by command only: on any host, at any time.
	const noLimit = 0
	ids := operator.Map(commands, func(id fleet.CommandID) string { return string(id) })
	history, err := patching.Changes(ctx, api, nil, time.Time{}, noLimit, ids...)
	if err != nil {
		return nil, err
	}

	for _, row := range history.Changes {
		key := [2]string{row["CommandId"], row["InstanceId"]}
		changes[key] = append(changes[key], row)
	}
	return changes, nil
}

// newRun joins each host's outcome with its package changes and its present state.
func newRun(run fleet.PatchRun, changes changesByInvocation, present *patching.Set) Run {
	r := Run{PatchRun: run, Hosts: []Host{}}
	counts := map[string]int{}
	for _, outcome := range run.Hosts {
		h := Host{PatchRunHost: outcome, Changes: []Change{}, Missing: []string{}}
		invocation := [2]string{string(h.CommandId), string(h.InstanceId)}
		h.addChanges(changes[invocation])
		if state := present.Hosts[h.InstanceId]; state != nil {
			h.addState(state)
		} else {
			h.Unknown = "it is not in the inventory"
		}

		counts[h.Outcome]++
		r.Hosts = append(r.Hosts, h)
	}

	r.Summary = cmp.Or(patchwire.Tally(func(outcome string) int { return counts[outcome] }), "no hosts")
	slices.SortStableFunc(r.Hosts, func(a, b Host) int {
		return cmp.Or(
			trueFirst(a.Drained, b.Drained),
			trueFirst(a.Problem(), b.Problem()),
			slices.Index(patchwire.Outcomes, a.Outcome)-slices.Index(patchwire.Outcomes, b.Outcome),
			nodeset.Compare(a.Name, b.Name),
		)
	})
	return r
}

// addChanges adds rows of the package history, with the failed changes first.
func (h *Host) addChanges(rows []patchspec.Row) {
	for _, row := range rows {
		h.Changes = append(h.Changes, Change{
			Package:    row["Package"],
			Action:     row["Action"],
			OldVersion: row["OldVersion"],
			NewVersion: row["NewVersion"],
			Result:     row["Result"],
		})
		h.Rebooted = h.Rebooted || row["Reboot"] == "rebooted"
	}
	slices.SortStableFunc(h.Changes, func(a, b Change) int {
		return trueFirst(a.Result == fleet.PatchFailed, b.Result == fleet.PatchFailed)
	})
}

func (h *Host) addState(state *patching.Host) {
	h.Unknown = state.Doubt()
	if r := state.Report; r != nil {
		for _, p := range r.Of(patchspec.Missing, patchspec.Failed) {
			h.Missing = append(h.Missing, p.Name)
		}
		h.NeedsReboot = len(r.Reboot) > 0
		h.ToMerge = r.Merge
		h.Stopped = r.Stopped
		h.Drained = h.Drained || r.Drained != ""
	}
}
