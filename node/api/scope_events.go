package api

import (
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// VisibleEvents returns a function that gives the events of an audit line that a principal may
// read. It is not safe for concurrent use.
func VisibleEvents(store *state.Store, by *fleet.Operator) func(line []byte) ([]events.Event, error) {
	return newScope(store, by).events
}

func (s *scope) events(line []byte) ([]events.Event, error) {
	if !s.all {
		return nil, nil
	}
	return events.Of(s.store.View, line)
}
