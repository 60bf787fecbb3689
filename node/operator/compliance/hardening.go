package compliance

// The query of a hardening rule finds the hosts on which a rule of the profile failed. Groups and
// exceptions then narrow that result. Without them, every host must pass every scanned profile.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/hardening"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/scap"
)

// hardeningProfiles returns the profiles that hosts were scanned with, or that groups require.
func hardeningProfiles(ctx context.Context, api *client.Client, at string) (profiles []string, _ error) {
	const sql = "SELECT DISTINCT Profile FROM scap_summary ORDER BY 1 LIMIT 100"
	scanned, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: sql, At: at, RowsOnly: true})
	if err != nil {
		return nil, err
	}
	for _, row := range query.Texts(scanned) {
		// Hosts report the names, so validate them before they become part of a query.
		if scap.CheckName(row[0]) == nil {
			profiles = append(profiles, row[0])
		}
	}

	policy, err := hardening.ReadPolicy(ctx, api, at)
	if err != nil {
		return nil, err
	}
	for _, g := range policy.Groups {
		profiles = append(profiles, strings.ToLower(scap.ShortID(g.Profile)))
	}
	slices.Sort(profiles)
	return slices.Compact(profiles), nil
}

// withHardeningPolicy applies the groups and exceptions to the standing of a profile's rule.
func withHardeningPolicy(ctx context.Context, api *client.Client, at, profile string, s *Standing) (*Standing, error) {
	policy, err := hardening.ReadPolicy(ctx, api, at)
	if err != nil || policy.IsEmpty() {
		return s, err
	}
	a, err := policy.Assess(ctx, api, hardening.Selection{Profile: profile, Day: at})
	if err != nil {
		return s, err
	}

	queried := map[fleet.NodeID]Verdict{}
	for _, v := range s.Hosts {
		queried[v.ID] = v
	}
	verdicts := operator.Map(a.Scans, func(scan hardening.Summary) Verdict { return hardeningVerdict(&scan, queried[scan.InstanceId]) })

	judged := newStanding(s.Rule, s.Title, s.Severity, verdicts)
	judged.Query, judged.Warnings = s.Query, s.Warnings
	for _, name := range a.EmptyGroups {
		judged.Warnings = append(judged.Warnings, "the hardening group "+name+" has no hosts")
		judged.lacksHosts = true
	}
	return judged, nil
}

// hardeningVerdict converts a summary. queried is the host's verdict from the rule's query.
func hardeningVerdict(scan *hardening.Summary, queried Verdict) Verdict {
	v := Verdict{ID: scan.InstanceId, Name: scan.Name, Status: scan.Status, Reason: scan.Reason, Captured: queried.Captured}
	switch {
	case v.Status == patching.NonCompliant:
		v.Rows = queried.Rows
		for _, row := range v.Rows {
			if scan.Accepted > 0 {
				row["AcceptedCount"] = scan.Accepted
			}
		}
	case v.Status == patching.Compliant && scan.Accepted > 0:
		v.Reason = "exceptions accept " + operator.Count(scan.Accepted, "failed rule")
	}
	return v
}
