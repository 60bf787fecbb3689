package runcmd

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/journal"
	"fleet/node/ticket"
	"fleet/raftfsm/entry"
)

// The detached processes of a session survive an interruption. This file kills them if
// the session turns out to have been killed or revoked while the host was out of contact.

// Revocable is implemented by the plugin that serves sessions.
type Revocable interface {
	// Revoked asks a voter whether the session was killed or its operator was revoked.
	// After an error it is called again.
	Revoked(ctx context.Context, session fleet.CommandID) (bool, error)
}

// isSession uses the document's name, because the journal drops a finished command's steps.
func isSession(e *journal.Entry) bool { return e.DocumentName == entry.SessionDocument }

// interruptedSession reports whether e is a session that ended abnormally and may have
// left processes behind.
func interruptedSession(e *journal.Entry) bool {
	if !isSession(e) || e.Finished == nil || len(e.Spawned) == 0 {
		return false
	}
	result, err := ticket.ParseResult(e.Finished.Result)
	return err == nil && (result.State == fleet.Interrupted || result.State == fleet.Failed)
}

// killIfRevoked runs once a result has been reported. From then on no voter sends a
// Cancel for it, so the host has to ask.
func (r *Runner) killIfRevoked(ctx context.Context, e *journal.Entry) error {
	if !interruptedSession(e) {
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
