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
	return m.forEachStanding(ctx, v, false, func(s *Standing) error {
		for i := range s.Hosts {
			h := &s.Hosts[i]
			if v.Node(h.ID) == nil {
				continue
			}

			// As in compare, a host has no finding before its first report.
			if m.Reports.Reported(h.ID) != 0 || h.Reason == "" {
				each(h.ID, s.finding(h))
			}
		}
		return nil
	})
}
