package patchreport

// This file adds what the HTML page opens with: the present state of the hosts, and its trend.

import (
	"context"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
)

// trendDays are the past days of the trend, counted back from today.
var trendDays = []int{28, 21, 14, 7, 1}

// A trendPoint counts hosts by verdict at one time.
type trendPoint struct {
	label                        string
	patched, notPatched, unknown int
}

func (p *trendPoint) add(verdict string) {
	switch verdict {
	case patching.Compliant:
		p.patched++
	case patching.NonCompliant:
		p.notPatched++
	default:
		p.unknown++
	}
}

// AddOverview reads what HTML shows above the runs. That covers all hosts that the caller may see,
// or only those of the runs. A failure becomes a note, because the runs are still worth having.
func (r *Report) AddOverview(ctx context.Context, api *client.Client, allHosts bool) {
	present := r.present
	if allHosts {
		present = patching.NewSet(nil, r.Made)
		if err := loadPresentState(ctx, api, present, allHosts); err != nil {
			r.Notes = append(r.Notes, "the summary cannot be read: "+err.Error())
			return
		}
	}
	if present == nil || len(present.Hosts) == 0 {
		return
	}
	r.overview = new(present.Overview())
	r.overviewIsOfRuns = !allHosts

	isIncluded := func(id fleet.NodeID) bool { return allHosts || present.Hosts[id] != nil }
	past, err := readTrend(ctx, api, r.Made, isIncluded)
	if err != nil {
		r.Notes = append(r.Notes, "the trend cannot be read: "+err.Error())
	}

	now := trendPoint{label: "now"}
	for _, h := range present.Hosts {
		now.add(h.Verdict())
	}
	r.trend = append(past, now)
}

// readTrend returns a point for each of trendDays on which the history has some of the hosts.
func readTrend(ctx context.Context, api *client.Client, now time.Time, isIncluded func(fleet.NodeID) bool) (points []trendPoint, _ error) {
	for _, daysAgo := range trendDays {
		day := now.AddDate(0, 0, -daysAgo).Format(time.DateOnly)
		verdicts, err := patching.VerdictsOn(ctx, api, day)
		if err != nil {
			return nil, err
		}

		point := trendPoint{label: day}
		for id, verdict := range verdicts {
			if isIncluded(id) {
				point.add(verdict)
			}
		}
		if point.patched+point.notPatched+point.unknown > 0 {
			points = append(points, point)
		}
	}
	return points, nil
}
