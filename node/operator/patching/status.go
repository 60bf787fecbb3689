package patching

// This file loads the reports of earlier patch scans into a Set of hosts. They come from the
// inventory, an SQL index on the voters: the table patch_summary has a row for each scanned host,
// and the table patch lists its patches. Set.At selects a past day instead of the current state.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/spec/patchspec"
)

// patchListHosts is how many hosts' patches one query reads. With hundreds of patches on each
// host, more would approach a query's limits of time and memory.
const patchListHosts = 1000

// AsOf is the time that the state is shown for: the last second of the day set.At, or else now.
func (set *Set) AsOf() time.Time {
	day, err := time.Parse(time.DateOnly, set.At)
	if err != nil { // no day is set
		return set.Now
	}
	if nextDay := day.AddDate(0, 0, 1); nextDay.Before(set.Now) {
		return nextDay.Add(-time.Second)
	}
	return set.Now
}

// MaxAge is how old a scan may be before its host counts as unknown. Zero is any age.
type MaxAge struct {
	time.Duration
	Text string // as the user wrote it
}

// Load reads the hosts' stored reports from the inventory.
func (set *Set) Load(ctx context.Context, api *client.Client, maxAge MaxAge) error {
	if len(set.Hosts) == 0 {
		return set.noDataError()
	}

	past := set.At != "" && set.At < set.Now.UTC().Format(time.DateOnly)
	ids := slices.Sorted(maps.Keys(set.Hosts))

	// Read both tables at once. loadSummaries creates the reports, so the patches are added afterward.
	var patches map[fleet.NodeID][]patchspec.Patch
	reads, readCtx := errgroup.WithContext(ctx)
	if !set.Brief {
		reads.Go(func() (err error) {
			patches, err = set.PatchLists(readCtx, api, ids)
			return err
		})
	}
	reads.Go(func() error { return set.loadSummaries(readCtx, api, ids, maxAge, past) })
	if err := reads.Wait(); err != nil {
		return err
	}

	for id, list := range patches {
		if r := set.Hosts[id].Report; r != nil { // otherwise the host was scanned after its summary was read
			r.Patches = list
		}
	}
	if !past { // which baselines applied on a past day is not stored
		return set.checkBaselines(ctx, api, storedReports)
	}
	return nil
}

func (set *Set) noDataError() error {
	return fleet.Errorf(fleet.Invalid, "no data for %s: the history of these hosts starts later", set.At)
}

// loadSummaries sets each host's report, without its list of patches. For a past day, it also
// restores the patch group that the host had then.
func (set *Set) loadSummaries(ctx context.Context, api *client.Client, ids []fleet.NodeID, maxAge MaxAge, past bool) error {
	summaries := query.HostRows{
		Table: "patch_summary",
		At:    set.At,

		// These columns tend to differ between hosts. The voter can send the rest once for similar hosts.
		Own: []string{"OperationStartTime", "OperationEndTime", "LastNoRebootInstallOperationTime", "ExecutionId"},
	}
	result, err := summaries.Each(ctx, api, ids, func(id fleet.NodeID, row patchspec.Row) {
		h := set.Hosts[id]
		h.Report = row.Report()
		h.Summary = row
		if past {
			h.PatchGroup = row["PatchGroup"]
		}
		if maxAge.Duration > 0 && set.AsOf().Sub(h.Report.Ended) > maxAge.Duration {
			h.Report.Stale = cmp.Or(h.Report.Stale, "the scan is older than "+maxAge.Text+"; run fleet patch scan")
		}
	})
	if err != nil {
		return err
	}
	if result.NoData {
		return set.noDataError()
	}

	for _, h := range set.Hosts {
		h.Warnings = slices.Clone(result.Warnings)
	}
	set.markUnknown(result.Unknown)
	return nil
}

// markUnknown records why the reports of some hosts are missing or not current.
func (set *Set) markUnknown(hosts []fleet.UnknownFacts) {
	for _, u := range hosts {
		h := set.Hosts[u.InstanceId]
		if h == nil {
			continue // the result can include hosts outside the set
		}

		// A host without a report is shown as never scanned, unless it was left out of service.
		if h.Report == nil {
			if u.Has(fleet.HostDrained) {
				h.setUnknown(u)
			}
			continue
		}

		switch {
		case !u.Current: // the host is offline or not reporting
			h.Silent = true
			h.setUnknown(u)
		case u.Has(fleet.PatchRunMissed):
			h.Report.Stale = u.Problem
		case u.Has(fleet.SnapshotChanged) && h.Report.Stale == "":
			h.Report.Stale, h.Report.OtherSnapshot = u.Problem, true
		}
	}
}

// PatchLists returns the stored lists of patches of some hosts, which must be sorted.
func (set *Set) PatchLists(ctx context.Context, api *client.Client, hosts []fleet.NodeID) (map[fleet.NodeID][]patchspec.Patch, error) {
	lists := map[fleet.NodeID][]patchspec.Patch{}
	rows := query.HostRows{Table: "patch", OrderBy: "Title", At: set.At, Own: []string{"Since", "InstalledTime"}, RowsOnly: true}
	add := func(id fleet.NodeID, row patchspec.Row) { lists[id] = append(lists[id], row.Patch()) }
	for some := range slices.Chunk(hosts, patchListHosts) {
		if _, err := rows.Each(ctx, api, some, add); err != nil {
			return nil, err
		}
	}
	return lists, nil
}

// indexWait is how long a command waits for its results to reach the inventory.
const indexWait = 10 * time.Second

// awaitIndex waits until the results are indexed, so that a following status, history or
// compliance command sees them.
func (set *Set) awaitIndex(ctx context.Context, api *client.Client) {
	waiting := map[string]time.Time{} // when each host's scan ended, by ID
	for id, h := range set.Hosts {
		if h.Report != nil && h.Report.Product != "" {
			waiting[string(id)] = h.Report.Ended
		}
	}

	const pollInterval = 250 * time.Millisecond
	deadline := time.Now().Add(indexWait)
	for len(waiting) > 0 {
		err := set.removeIndexed(ctx, api, waiting)
		if len(waiting) == 0 {
			return
		}

		// The command itself is done, so a failure to confirm its results is only a note.
		giveUp := err != nil || time.Now().After(deadline)
		if giveUp || !sleep.For(ctx, pollInterval) {
			set.Notes = append(set.Notes, "fleet patch status does not have the results of "+operator.Count(len(waiting), "host")+" yet")
			return
		}
	}
}

// removeIndexed deletes from waiting the hosts whose results have reached the inventory. It may have
// deleted some even if it fails.
func (set *Set) removeIndexed(ctx context.Context, api *client.Client, waiting map[string]time.Time) error {
	const sql = "SELECT node_id, ExecutionId, OperationEndTime FROM patch_summary ORDER BY 1"
	_, err := query.EachRow(ctx, api, sql, set.At, func(row patchspec.Row) {
		id := row["node_id"]
		ended, ok := waiting[id]
		if !ok {
			return
		}

		indexed := row.Report()
		fromThisCommand := indexed.Command == set.Hosts[fleet.NodeID(id)].CommandId
		fromLaterScan := indexed.Ended.After(ended)
		if fromThisCommand || fromLaterScan {
			delete(waiting, id)
		}
	})
	return err
}

// HostsOfTheDay replaces set.Hosts with the hosts that were in the fleet on the day set.At. Unless
// all is set, it keeps only hosts that are already in set.Hosts.
func (set *Set) HostsOfTheDay(ctx context.Context, api *client.Client, all bool) error {
	selected := set.Hosts
	set.Hosts = map[fleet.NodeID]*Host{}
	const sql = "SELECT node_id, node, labels->>'PatchGroup' AS PatchGroup FROM node ORDER BY 1"
	_, err := query.EachRow(ctx, api, sql, set.At, func(row patchspec.Row) {
		if id := fleet.NodeID(row["node_id"]); all || selected[id] != nil {
			set.Hosts[id] = &Host{InstanceId: id, Name: cmp.Or(row["node"], string(id)), PatchGroup: row["PatchGroup"]}
		}
	})
	return err
}
