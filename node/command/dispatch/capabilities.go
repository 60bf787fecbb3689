package dispatch

// This file keeps a command from being sent to hosts that lack a capability that it needs. If the leader
// is not sure, it sends the command, and such a host refuses it.

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Agent is what a host has said about its software.
type Agent struct {
	Version      string
	Capabilities fleet.CapabilitySet
	Current      bool // the host is connected, and has not been restarted since
}

func (d *Dispatcher) agentOf(node fleet.NodeID) (agent Agent, known bool) {
	if d.cfg.Agent == nil {
		return Agent{}, false
	}
	return d.cfg.Agent(node)
}

// isCapable reports whether a host had a capability when it was last heard.
func (d *Dispatcher) isCapable(node fleet.NodeID, c fleet.Capability) bool {
	agent, known := d.agentOf(node)
	return known && !agent.Capabilities.Lacks(c, agent.Version)
}

// missingCapability returns the first of needs that a host certainly lacks, or "".
func (d *Dispatcher) missingCapability(node fleet.NodeID, needs []fleet.Capability) fleet.Capability {
	agent, known := d.agentOf(node)
	if !known || !agent.Current {
		return ""
	}
	for _, need := range needs {
		if agent.Capabilities.Lacks(need, agent.Version) {
			return need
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
func (l *deliveryLoop) refuseOutdated(ctx context.Context, store *state.Store, c *fleet.Command, ready []uint32, now time.Time) (others []uint32) {
	if len(ready) == 0 || store.Features() < entry.Level8 {
		return ready
	}
	if l.needs == nil {
		l.needs = new(neededCapabilities(c))
	}
	if len(*l.needs) == 0 {
		return ready
	}

	for _, index := range ready {
		missing := l.d.missingCapability(c.Targets[index], *l.needs)
		if missing == "" || l.host(index).accepted || l.d.recordOutdated(ctx, c, index, missing) != nil {
			others = append(others, index)
			continue
		}
		l.host(index).next = now.Add(redeliver) // in case the result is not committed
	}
	return others
}

// recordOutdated queues the result of a host that lacks a capability.
func (d *Dispatcher) recordOutdated(ctx context.Context, c *fleet.Command, index uint32, missing fleet.Capability) error {
	row := fleet.Invocation{Index: index, State: fleet.Undeliverable, Code: -1}
	row.Reason, row.ReasonCodes = missing.UpgradeReason(), []fleet.ReasonCode{fleet.HostTooOld}
	return d.coll.add(ctx, item{command: c.ID, attempt: c.Attempt, row: row})
}
