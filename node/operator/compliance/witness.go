package compliance

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/spec/findingspec"
)

// Findings evaluates every rule from this voter's own reports, and commits nothing. Any voter
// can call it to check what the leader reports.
func (m *Monitor) Findings(ctx context.Context, each func(fleet.NodeID, *findingspec.Finding)) error {
	v := m.View()
	const hadPatches = false // only the leader needs to keep recorded findings from being archived

	// A Standing is the result of one rule, with a verdict for each host.
	return m.forEachStanding(ctx, v, hadPatches, func(s *Standing) error {
		for i := range s.Hosts {
			h := &s.Hosts[i]
			if v.Node(h.ID) == nil {
				continue // the rule's query returned a name that matches no host
			}

			// Before a host's first report, a rule that requires a package would flag it wrongly. Such a
			// verdict has a Reason that names the missing data. Skip it, as the leader does in needsRecord.
			awaitsFirstReport := m.Reports.Reported(h.ID) == 0 && h.Reason != ""
			if !awaitsFirstReport {
				each(h.ID, s.finding(h))
			}
		}
		return nil
	})
}
