package dispatch

// This file keeps a command from being sent to hosts that are too old for it. If the leader is not sure,
// it sends the command, and a host that lacks a capability refuses it.

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/spec/liveness"
)

// Agent is what a host has said about its software.
type Agent struct {
	Capabilities fleet.CapabilitySet
	Current      bool          // the host is connected, and has not been restarted since
	Age          time.Duration // of its last heartbeat
}

func (d *Dispatcher) agentOf(node fleet.NodeID) (agent Agent, known bool) {
	if d.cfg.Agent == nil {
		return Agent{}, false
	}
	return d.cfg.Agent(node)
}

// reasonMayHaveArrived is for a host that was sent the command before the leader knew its release. Unlike one
// that lacks a capability, it does not refuse the command itself.
const reasonMayHaveArrived = "; an earlier attempt may have reached it"

// whyOutdated returns why a host is too old for a command, or "". attempted is whether this leader has
// already tried to deliver it.
func (d *Dispatcher) whyOutdated(node fleet.NodeID, c *fleet.Command, needs []fleet.Capability, attempted bool, now time.Time) string {
	agent, known := d.agentOf(node)
	if !known {
		return ""
	}

	// Every host sends its heartbeats to the leader, but it may have stopped sending them to a follower
	// long ago, and been upgraded since.
	isLastHeartbeat := agent.Age <= now.Sub(d.since)+liveness.HeartbeatInterval
	if agent.Capabilities.TooOld() && isLastHeartbeat && c.DocumentName != upgradeorder.Document {
		if attempted || d.inherited(c) {
			return fleet.ReasonHostTooOld + reasonMayHaveArrived
		}
		return fleet.ReasonHostTooOld
	}

	for _, need := range needs {
		if agent.Current && agent.Capabilities.Lacks(need) {
			return need.UpgradeReason()
		}
	}
	return ""
}

// neededCapabilities returns what a command needs. Hosts report parameters that cannot be read.
func neededCapabilities(c *fleet.Command) []fleet.Capability {
	var parameters wire.StringMap
	if len(c.Parameters) == 0 || wire.Unmarshal(c.Parameters, &parameters) != nil {
		return nil
	}
	return fleet.NeededCapabilities(parameters)
}

// refuseOutdated ends the command on those of the ready targets that are too old for it, and returns the others.
func (l *deliveryLoop) refuseOutdated(ctx context.Context, c *fleet.Command, ready []uint32, now time.Time) (others []uint32) {
	if l.needs == nil {
		l.needs = new(neededCapabilities(c))
	}

	for _, index := range ready {
		h := l.host(index)
		reason := l.d.whyOutdated(c.Targets[index], c, *l.needs, h.attempted, now)
		if reason == "" || h.accepted || l.d.recordOutdated(ctx, c, index, reason) != nil {
			others = append(others, index)
			continue
		}
		h.next = now.Add(redeliver) // in case the result is not committed
	}
	return others
}

// recordOutdated queues the result of a host that is too old for a command.
func (d *Dispatcher) recordOutdated(ctx context.Context, c *fleet.Command, index uint32, reason string) error {
	row := fleet.Invocation{Index: index, State: fleet.Undeliverable, Code: -1}
	row.Reason, row.ReasonCodes = reason, []fleet.ReasonCode{fleet.HostTooOld}
	return d.coll.add(ctx, item{command: c.ID, attempt: c.Attempt, row: row})
}
