package downtime

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/snapshot"
	"fleet/raftfsm/state"
)

// releasesKnown is how long the gate reuses the agents' releases, which it gets from all voters.
const releasesKnown = 30 * time.Second

// ignoresSnapshot reports whether a host has a default snapshot, but an agent that would install
// from its repositories instead.
func (d *decision) ignoresSnapshot(ctx context.Context, id fleet.NodeID) bool {
	fleetDefault := d.v.DefaultSnapshot(state.Present)
	if n := d.v.Node(id); n == nil || snapshot.DefaultOf(n.Labels, fleetDefault) == "" {
		return false
	}
	var params wire.StringMap
	if wire.Unmarshal(d.c.Parameters, &params) == nil && len(params["Via"]) > 0 {
		return false // peers replace the default snapshot anyway
	}

	d.asking.Lock()
	defer d.asking.Unlock()
	if time.Since(d.asked) > releasesKnown {
		d.asked = time.Now()
		d.oldAgents = map[fleet.NodeID]bool{}
		for id, seen := range d.host.Presence(ctx) {
			if snapshot.Ignores(seen.Version) {
				d.oldAgents[id] = true
			}
		}
	}
	return d.oldAgents[id]
}
