package compliance

// The patch rule is built in. Unlike a stored rule, it is not an SQL query: each host's verdict comes
// from the report of its last patch scan. The parameter at is a past day, or empty for the current state.

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/patchspec"
)

// Patches returns the patch state of all hosts as the result of the built-in PatchRule, whose
// name no stored rule can have. As with any rule, a finding counts even if the data is stale
// or incomplete.
func Patches(ctx context.Context, api *client.Client, at string, now time.Time, maxAge patching.MaxAge) (*Standing, error) {
	const keepRows = true
	return evaluatePatches(ctx, api, at, now, maxAge, keepRows)
}

// patchHosts is the number of hosts whose patch lists are loaded in one batch. It bounds
// memory use, unless keepRows is set.
const patchHosts = 1000

// evaluatePatches is Patches, except that verdicts list the offending patches only with keepRows.
func evaluatePatches(ctx context.Context, api *client.Client, at string, now time.Time, maxAge patching.MaxAge, keepRows bool) (*Standing, error) {
	p := patching.NewSet(nil, now)
	p.At = at
	const allHosts = true
	if err := p.HostsOfTheDay(ctx, api, allHosts); err != nil {
		return nil, err
	}

	verdicts, err := patchVerdicts(ctx, api, p, maxAge, keepRows)
	if query.Rejected(err) {
		s := newStanding(PatchRule, PatchTitle, PatchSeverity, nil)
		return s, s.fail(ctx, api, at, err)
	}
	if err != nil {
		return nil, err
	}
	return newStanding(PatchRule, PatchTitle, PatchSeverity, verdicts), nil
}

// patchVerdicts loads the hosts of p and returns their verdicts. It empties p to bound memory.
func patchVerdicts(ctx context.Context, api *client.Client, p *patching.Set, maxAge patching.MaxAge, keepRows bool) (verdicts []Verdict, _ error) {
	p.Brief = true // Load skips the patch lists, which are read in batches below
	if err := p.Load(ctx, api, maxAge); err != nil {
		return nil, err
	}

	for some := range slices.Chunk(slices.Sorted(maps.Keys(p.Hosts)), patchHosts) {
		lists, err := p.PatchLists(ctx, api, some)
		if err != nil {
			return nil, err
		}
		for _, id := range some {
			h := p.Hosts[id]
			delete(p.Hosts, id)
			if h.Report != nil {
				h.Report.Patches = lists[id]
			}
			v := PatchVerdict(h)
			if !keepRows {
				v.Rows = nil
			}
			verdicts = append(verdicts, v)
		}
	}
	return verdicts, nil
}

// PatchVerdict returns the verdict of PatchRule for a host whose report and patches are loaded.
func PatchVerdict(h *patching.Host) Verdict {
	v := Verdict{ID: h.InstanceId, Name: h.Name, Status: h.Verdict(), Reason: h.Explain()}
	r := h.Report
	if r == nil {
		return v
	}

	v.Captured = r.Ended
	if r.Baseline != "" {
		v.Reason = strings.TrimPrefix(v.Reason+"; baseline "+r.Baseline, "; ")
		v.Scan = summarizeScan(r)
	}

	if r.Legacy() && v.Status == patching.Compliant { // legacy scans did not validate their data
		v.Status = patching.Unknown
	}
	for _, one := range patching.Offending(r) {
		v.Status = patching.NonCompliant
		v.Rows = append(v.Rows, map[string]any{
			"Package":        one.Name,
			"Installed":      one.Version,
			"Offered":        strings.TrimSpace(one.Replacement + " " + one.Offered),
			"State":          one.State,
			"Classification": one.Classification,
			"Severity":       one.Severity,
			"IDs":            strings.Join(one.IDs, ","),
			"Reason":         one.Reason,
		})
	}
	return v
}

func summarizeScan(r *patchspec.Report) *findingspec.PatchSummary {
	return &findingspec.PatchSummary{
		Baseline:          r.Baseline,
		Operation:         strings.ToUpper(r.Operation),
		RebootOption:      r.RebootOption,
		Started:           r.Started,
		Ended:             r.Ended,
		Installed:         r.Counts[patchspec.Installed],
		Missing:           r.Counts[patchspec.Missing],
		Failed:            r.Counts[patchspec.Failed],
		InstalledOther:    r.Counts[patchspec.InstalledOther],
		InstalledRejected: r.Counts[patchspec.InstalledRejects],
		PendingReboot:     r.Counts[patchspec.PendingReboot],
	}
}
