package recordings

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// killNotice is the error text that voters return for a killed session. It is part of the
// protocol, so it must not change.
const killNotice = "the session was killed"

func errKilled() error { return fleet.Errorf(fleet.Denied, killNotice).Because(fleet.SessionKilled) }

// IsKilled reports whether err is a voter's answer that an operator killed the session.
func IsKilled(err error) bool {
	return fleet.KindOf(err) == fleet.Denied && fleet.SessionKilled.In(err)
}

// wasKilled reports whether an operator cancelled a session. The host's final result
// overwrites the cancelling state, so for a finished session it looks for the stored cancel
// request.
func wasKilled(store *state.Store, c *fleet.Command) bool {
	if c.Open() {
		return c.Cancelled()
	}
	return slices.ContainsFunc(store.Requests(), func(r *state.Request) bool {
		return r.Kind == entry.KindCancelCommand && strings.HasPrefix(r.Object, string(c.ID)+"/")
	})
}
