package clusterview

import (
	"context"
	"sync"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
)

// StateWriter has the methods of statewriter.Writer that a Source uses.
type StateWriter interface {
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen
	Quorum(ctx context.Context) (statewriter.QuorumView, error)
	Eligible(ctx context.Context) ([]fleet.NodeID, error)
}

// A Source fetches views. All requests to a voter share one.
type Source struct {
	StateWriter StateWriter
	Lost        time.Duration // how long after its last heartbeat a host counts as lost
	Now         func() time.Time
	FleetTime   func() time.Time

	cache cache
}

// Fetch fetches the heartbeats and the quorum status concurrently, because either
// may wait for an unreachable voter.
func (s *Source) Fetch(ctx context.Context) (*View, error) {
	view := &View{Now: s.Now(), lost: s.Lost}
	var err error
	var wg sync.WaitGroup
	wg.Go(func() { view.Seen = s.StateWriter.Presence(ctx) })
	wg.Go(func() { view.Quorum, err = s.StateWriter.Quorum(ctx) })
	wg.Wait()
	return view, err
}

// ForPage returns the view for a page of a host list. Only the first page is sure to get a fresh one.
func (s *Source) ForPage(ctx context.Context, token string) (*View, error) {
	return s.cache.forPage(ctx, token, s.Now(), s.Fetch)
}

// ForInventory returns the view for an inventory request. In a large fleet, it can be seconds old.
func (s *Source) ForInventory(ctx context.Context) (*View, error) {
	return s.cache.forInventory(ctx, s.Now(), s.Fetch)
}

// Recent returns a view that can be seconds old.
func (s *Source) Recent(ctx context.Context) (*View, error) {
	return s.cache.get(ctx, s.Now(), s.Fetch, func(*View) bool { return true })
}

// SurveyInput returns what a survey needs besides the state.
func (s *Source) SurveyInput(ctx context.Context) (in engine.Input, err error) {
	in.Time = s.Now().UnixNano()
	in.Stamp = s.FleetTime().UnixNano()
	in.Eligible, err = s.StateWriter.Eligible(ctx)
	return in, err
}
