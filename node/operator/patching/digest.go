package patching

// This file summarizes the patch state of a whole fleet from the inventory, without loading each
// host's list of patches. A "digest" here is the summary of one host, not a hash.

import (
	"context"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/spec/patchspec"
)

// HostDigest is a host's patch state in brief.
type HostDigest struct {
	ID       fleet.NodeID
	Name     string
	Verdict  string
	Critical bool // it counts in Sums.Critical
	Reboot   bool // a current scan shows a pending reboot

	Scanned      bool   // it has a report, even if that is not current
	OutOfService bool   // patching has left it drained, or has stopped a service
	LastVerdict  string // what Verdict would be if the host were still reporting
	LastCritical bool   // likewise for Critical
}

// digestQuery groups the hosts by the columns of patch_summary that a digest depends on, so that
// a large fleet has few rows. node_id becomes a comma-separated list. A digest depends only on
// whether a list or count is empty, so lists are cut to one character and counts to 0 or 1, which
// lets more hosts share a row.
//
// GROUP BY lists every column but the first.
const digestQuery = `SELECT
		group_concat(node_id) AS node_id,
		Product, BaselineId, Problem, ScanFormat, Unknown, Stale, Notes, ReleaseSuite,
		substr(NeedsReboot, 1, 1) AS NeedsReboot,
		substr(NeedsRestart, 1, 1) AS NeedsRestart,
		substr(Stopped, 1, 1) AS Stopped,
		substr(Drained, 1, 1) AS Drained,
		PendingCount > 0 AS PendingCount,
		MissingCount > 0 AS MissingCount,
		FailedCount > 0 AS FailedCount,
		InstalledRejectedCount > 0 AS InstalledRejectedCount,
		InstalledPendingRebootCount > 0 AS InstalledPendingRebootCount
	FROM patch_summary
	GROUP BY 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18
	ORDER BY 1`

// criticalQuery selects the hosts that lack a critical patch. It must agree with patchspec.Patch.Critical.
const criticalQuery = `SELECT DISTINCT node_id
	FROM patch
	WHERE State IN ('Missing', 'Failed')
		AND (Level = 'CRITICAL' OR lower(Severity) = 'critical')`

// Digests returns the current patch state of the hosts that the function hosts lists, in the same
// order. That function runs concurrently with the inventory queries. If only the comparison with
// the current baselines fails, Digests returns the digests together with the error.
func Digests(ctx context.Context, api *client.Client, hosts func(context.Context) ([]fleet.NodeView, error), now time.Time) ([]HostDigest, error) {
	var (
		nodes    []fleet.NodeView
		summary  *fleet.QueryInventoryResult
		reports  map[fleet.NodeID]*patchspec.Report
		critical map[fleet.NodeID]bool
	)

	reads, readCtx := errgroup.WithContext(ctx)
	reads.Go(func() (err error) {
		nodes, err = hosts(readCtx)
		return err
	})
	reads.Go(func() (err error) {
		reports, summary, err = readBriefReports(readCtx, api)
		return err
	})
	reads.Go(func() (err error) {
		critical, err = readCriticalHosts(readCtx, api)
		return err
	})
	if err := reads.Wait(); err != nil {
		return nil, err
	}

	p := NewSet(nodes, now)
	for id, h := range p.Hosts {
		h.Report = reports[id]
	}
	p.markUnknown(summary.Unknown)
	baselineErr := p.checkBaselines(ctx, api, storedReports)

	digests := operator.Map(nodes, func(n fleet.NodeView) HostDigest { return digestOf(p.Hosts[n.InstanceId], critical[n.InstanceId]) })
	return digests, baselineErr
}

func digestOf(h *Host, lacksCritical bool) HostDigest {
	d := HostDigest{ID: h.InstanceId, Name: h.Name, Verdict: h.Verdict(), Scanned: h.Report != nil}
	if d.Verdict == NonCompliant {
		d.Critical = lacksCritical
		d.Reboot = len(h.Report.Reboot)+h.Report.Counts[patchspec.PendingReboot] > 0
	}

	d.OutOfService = h.Has(fleet.HostDrained)
	if d.Scanned && (h.Report.Drained != "" || len(h.Report.Stopped) > 0) {
		d.OutOfService = true
	}

	reporting := *h
	reporting.Silent = false
	d.LastVerdict = reporting.Verdict()
	d.LastCritical = d.LastVerdict == NonCompliant && lacksCritical
	return d
}

// readBriefReports returns each host's report, with only the fields that a digest needs, and the
// last page of the query, which names the hosts without current data.
func readBriefReports(ctx context.Context, api *client.Client) (map[fleet.NodeID]*patchspec.Report, *fleet.QueryInventoryResult, error) {
	reports := map[fleet.NodeID]*patchspec.Report{}
	addRow := func(row patchspec.Row) {
		// Each host gets its own copy, because reports are later marked as stale individually.
		shared := row.Report()
		for id := range strings.SplitSeq(row["node_id"], ",") {
			reports[fleet.NodeID(id)] = new(*shared)
		}
	}

	const today = ""
	lastPage, err := query.EachRow(ctx, api, digestQuery, today, addRow)
	return reports, lastPage, err
}

// readCriticalHosts returns the hosts that lack a critical patch.
func readCriticalHosts(ctx context.Context, api *client.Client) (map[fleet.NodeID]bool, error) {
	result, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: criticalQuery, MaxRows: fleet.MaxHosts, RowsOnly: true})
	if err != nil {
		return nil, err
	}

	critical := map[fleet.NodeID]bool{}
	for _, row := range query.Texts(result) {
		critical[fleet.NodeID(row[0])] = true
	}
	return critical, nil
}

// VerdictsOn returns each host's verdict at the end of a past day, or nil if the history does
// not have that day. Unlike Load, it reads no patch lists, which verdicts do not depend on.
func VerdictsOn(ctx context.Context, api *client.Client, day string) (map[fleet.NodeID]string, error) {
	const allHosts = true
	set := &Set{At: day}
	if err := set.HostsOfTheDay(ctx, api, allHosts); err != nil {
		return nil, err
	}
	if len(set.Hosts) == 0 {
		return nil, nil
	}

	lastPage, err := query.EachRow(ctx, api, "SELECT * FROM patch_summary ORDER BY node_id", day, func(row patchspec.Row) {
		if h := set.Hosts[fleet.NodeID(row["node_id"])]; h != nil {
			h.Report = row.Report()
		}
	})
	if err != nil {
		return nil, err
	}
	if lastPage.NoData {
		return nil, nil
	}

	// A verdict also depends on whether the host was still reporting on that day.
	for _, u := range lastPage.Unknown {
		if h := set.Hosts[u.InstanceId]; h != nil {
			h.Silent = !u.Current
		}
	}

	verdicts := map[fleet.NodeID]string{}
	for id, h := range set.Hosts {
		verdicts[id] = h.Verdict()
	}
	return verdicts, nil
}
