package runcmd

import (
	"context"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// The detached processes of a session survive its end. This file kills them if
// the session turns out to have been killed or revoked while the host was out of contact.

// Revocable is implemented by the plugin that serves sessions.
type Revocable interface {
	// Revoked asks a voter whether the session was killed or its operator was revoked.
	// After an error it is called again.
	Revoked(ctx context.Context, session fleet.CommandID) (bool, error)
}

// isSession reports whether e is a session. It checks the document name, because the journal
// drops a finished command's steps.
func isSession(e *journal.Entry) bool { return e.DocumentName == entry.SessionDocument }

// endedSession reports whether e is a finished session that may have left processes
// behind. Its state does not matter: losing the network looks like a client that left.
func endedSession(e *journal.Entry) bool {
	return isSession(e) && e.Finished != nil && len(e.Spawned) > 0
}

// killIfRevoked kills the leftover processes of an ended session if the session was revoked.
// It runs after the result is reported. Voters send no Cancel after that point, so the host
// must ask them.
func (r *Runner) killIfRevoked(ctx context.Context, e *journal.Entry) error {
	if !endedSession(e) {
		return nil
	}
	for _, plugin := range r.cfg.Plugins {
		if p, ok := plugin.(Revocable); ok {
			revoked, err := p.Revoked(ctx, e.Command)
			if revoked {
				r.killLeftovers(ctx, e, true)
			}
			return err
		}
	}
	return nil
}
