package node

import (
	"context"

	"fleet/node/api"
	"fleet/node/cluster/scheduler"
	"fleet/node/command/derive"
	"fleet/node/feature/triggers"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// newScheduler returns the scheduler and the triggers, which call each other.
func (h quorumHalf) newScheduler() (s *scheduler.Scheduler, t *triggers.Triggers) {
	s = scheduler.New(h, func(ctx context.Context, store *state.Store, key rpc.EventKey) (*derive.Triggered, error) {
		return t.Observe(ctx, store, key)
	})
	s.Versions = h.referenceVersions
	return s, triggers.New(h, triggers.Config{
		Visible: api.VisibleEvents, Findings: h.newMonitor().Findings, Reports: h.facts.Watch, Starter: s.Starter,
	})
}
