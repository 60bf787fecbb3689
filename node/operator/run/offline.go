package run

// This file finds the hosts that a new command does not wait for.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/liveness"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Offline returns the hosts that Send has skipped, and how long each had been offline.
func (c *Command) Offline() map[fleet.NodeID]time.Duration { return c.offline }

// WouldSkip returns the hosts that Send would skip now, and how long each has been offline.
func (c *Command) WouldSkip(ctx context.Context, api *client.Client) map[fleet.NodeID]time.Duration {
	c.markOffline(ctx, api)
	return c.offline
}

// markOffline names the hosts in the request that have been offline for longer than a reboot takes. If
// that is not possible, the command waits for them until its delivery deadline, with the same outcome.
func (c *Command) markOffline(ctx context.Context, api *client.Client) {
	c.offline, c.request.OfflineInstanceIds = nil, nil
	if !c.skipsOffline {
		return
	}
	offline := longOffline(ctx, api, c.Nodes)
	if len(offline) == 0 || !hasLevel9(ctx, api) {
		return
	}

	for _, id := range slices.Sorted(maps.Keys(offline)) {
		c.request.OfflineInstanceIds = append(c.request.OfflineInstanceIds, string(id))
	}
	if c.CheckSize() != nil {
		c.request.OfflineInstanceIds = nil
		return
	}
	c.offline = offline
}

// longOffline returns the hosts that have been offline for liveness.RebootGrace or more, and for how long.
func longOffline(ctx context.Context, api *client.Client, hosts []fleet.NodeView) map[fleet.NodeID]time.Duration {
	// The lookup makes the voters exchange all heartbeats. A healthy fleet needs none.
	suspects := map[fleet.NodeID]string{}
	for _, n := range hosts {
		if n.ReportedOffline != 0 {
			suspects[n.InstanceId] = n.Name
		}
	}
	const oneMissIsEnough = false
	offline, _ := targets.Offline(ctx, api, suspects, oneMissIsEnough) //nolint:errcheck // the command then waits for all hosts

	absences := map[fleet.NodeID]time.Duration{}
	for id, n := range offline {
		lastSeen := cmp.Or(n.LastPing, n.ReportedOffline) // the voters forget heartbeats when they restart
		absence := api.Time().Sub(time.Unix(0, lastSeen.Nanos()))
		if lastSeen != 0 && absence >= liveness.RebootGrace {
			absences[id] = absence
		}
	}
	return absences
}

// hasLevel9 reports whether the fleet is known to be at feature level 9, which has OfflineInstanceIds.
func hasLevel9(ctx context.Context, api *client.Client) bool {
	var caller fleet.GetCallerIdentityResult
	err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller)
	return err == nil && caller.FeatureLevel >= entry.Level9
}
