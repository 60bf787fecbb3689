package downtime

// A host that a window's scan did not reach may lack fixes that were published since its last scan.
// This file records such hosts, in the same way as those that an installation did not reach.

import (
	"cmp"
	"context"
	"fmt"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// noteMissedScans returns a note for each host that the last run of a window has failed to scan.
func (m *monitor) noteMissedScans(ctx context.Context, v state.View) (notes []entry.Note) {
	settled := map[string]bool{}
	newest := map[fleet.NodeID]*state.Execution{} // several windows may have missed one host
	for _, d := range liveDefinitions(v, fleet.WindowType) {
		e := lastEndedRun(v, d.Name)
		if e == nil {
			continue
		}
		if m.settledScans[e.ID] {
			settled[e.ID] = true
			continue
		}

		missed, err := m.unscannedHosts(ctx, v, e)
		if err != nil {
			m.host.Log("patch").Warn("cannot read the results of a patch scan", "run", e.ID, "err", err)
			continue
		}

		// The run is examined again until its notes are committed.
		settled[e.ID] = true
		for _, id := range missed {
			if recorded, _ := v.PatchUnreached(id); recorded >= startOf(e) || v.Node(id) == nil {
				continue
			}
			settled[e.ID] = false
			if other := newest[id]; other == nil || startOf(other) < startOf(e) {
				newest[id] = e
			}
		}
	}
	m.settledScans = settled

	for id, e := range newest {
		notes = append(notes, conditionNote(state.PatchUnreachedPrefix+string(id), fmt.Sprint(startOf(e), " ", e.ID)))
	}
	return notes
}

// startOf returns the stamp at which a run started, or should have.
func startOf(e *state.Execution) int64 { return min(cmp.Or(e.Started, e.Due), e.Stamp) }

// lastEndedRun returns the newest run of a window that has ended and was meant to reach hosts, or nil.
func lastEndedRun(v state.View, window string) (last *state.Execution) {
	for _, e := range v.ExecutionsOf(fleet.WindowType, window) {
		unapproved := e.Role != "" && e.Approved == nil
		if e.Open() || e.Status == fleet.ExecutionSkipped || unapproved {
			continue
		}
		if last == nil || e.Created > last.Created {
			last = e
		}
	}
	return last
}

// unscannedHosts returns the hosts on which a run's scan tasks did not succeed.
func (g *Gate) unscannedHosts(ctx context.Context, v state.View, e *state.Execution) (hosts []fleet.NodeID, _ error) {
	commands, unsent := engine.ScanCommands(v, e)
	for _, n := range unsent {
		hosts = append(hosts, n.ID)
	}

	for _, c := range commands {
		rows, err := g.invocationsOf(ctx, v, c)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			if row.State != fleet.Success {
				hosts = append(hosts, c.Targets[row.Index])
			}
		}
	}
	return hosts, nil
}
