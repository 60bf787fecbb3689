package raftfsm

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
)

// Draft returns a private copy of the state machine for previews. It checks permissions but not
// signatures: a client must not sign a change that it only asks about, or a compromised voter
// could commit it.
func (f *FSM) Draft() *FSM {
	draft := &FSM{fleet: f.fleet, draft: true, advanced: make(chan struct{}), markChanged: make(chan struct{})}
	draft.store.Store(f.Store().Snapshot())
	draft.applied = f.Applied() + 1 // Apply changes the state before it advances the index
	return draft
}

// IsDraft reports whether Draft returned f.
func (f *FSM) IsDraft() bool { return f.draft }

// ApplyDraft applies an entry to a draft.
func (f *FSM) ApplyDraft(body entry.Body) (any, error) {
	if !f.draft {
		panic("only the log may change a replica")
	}
	a := f.evaluate(f.Store(), f.Applied()+1, body, true)
	f.setApplied(a.Index)
	return a.Value, a.Err
}

// authorize returns the proof and the signer of an entry.
func (s *step) authorize(operation string, a *entry.Authority) (*identity.SignedProof, *fleet.Operator, error) {
	if !s.draft {
		return Authorize(s.View, operation, s.stamp, a.Request, a.Proof)
	}

	p, err := identity.ParseProof(a.Proof)
	if err != nil {
		return nil, nil, err
	}
	op, err := s.Principal(p.Operator, p.Key)
	if err != nil {
		return nil, nil, err
	}
	return p, op, checkOperation(op, operation, s.Features(), a.Request)
}
