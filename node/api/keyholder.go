package api

// This file finds the principal that holds a key. If there is none, or it has expired, the error
// tells the caller how to regain access. That depends on the kind of principal:
//
//   - An operator is added by an administrator, and needs another credential.
//   - A login is a lease (a key with temporary permissions) from single sign-on. Its holder can log
//     in again.
//   - An approved lease comes from a request for a role. Its holder can request that role again.

import (
	"context"

	"fleet/node/api/apicall"
	"fleet/node/fleet"
	"fleet/node/spec/sso"
	"fleet/raftfsm/state"
)

// lookUpOperator looks up the operator or lease that has the key, first in the local state and then,
// since that may be stale, with a consistent read.
func (s *Server) lookUpOperator(ctx context.Context, name fleet.OperatorName, key fleet.KeyID) (*state.Store, *fleet.Operator, error) {
	store, err := s.cfg.StateWriter.Read(ctx, localRead)
	if err != nil {
		return nil, nil, err
	}
	if o, err := s.keyHolder(store, name, key); err == nil {
		return store, o, nil
	}

	store, err = s.cfg.StateWriter.Read(ctx, quorumRead)
	if err != nil {
		return nil, nil, err
	}
	o, err := s.keyHolder(store, name, key)
	if err != nil {
		return nil, nil, explainRejectedKey(store, name, key, err)
	}
	return store, o, nil
}

// keyHolder returns the principal that has a key. It rejects an approved lease that has expired,
// so that its holder is told how to ask again. statewriter.VerifyProof checks all other expiries.
func (s *Server) keyHolder(store *state.Store, name fleet.OperatorName, key fleet.KeyID) (*fleet.Operator, error) {
	o, err := store.Principal(name, key)
	if err != nil {
		return nil, err
	}
	if o.Over(s.cfg.FleetTime().UnixNano()) && approvedLease(store, key) != nil {
		return nil, fleet.Errorf(fleet.Unauthenticated, "%s", o.Expiry())
	}
	return o, nil
}

// explainRejectedKey turns an error of keyHolder into one that tells the caller how to regain access.
func explainRejectedKey(store *state.Store, name fleet.OperatorName, key fleet.KeyID, cause error) error {
	if l := approvedLease(store, key); l != nil {
		return errRequestAgain(l.Roles[0], cause.Error())
	}
	if l := store.Lease(key); l != nil {
		if l.Login != nil {
			return fleet.Errorf(fleet.Unauthenticated, "%v", cause).WithHint(sso.LoginHint)
		}
		return cause
	}

	// The key is not that of a stored lease, but the name may still show what it was for.
	if err := explainMissingLease(store, name, key); err != nil {
		return err
	}
	if store.EndsInProvider(string(name)) && store.Operator(name) == nil {
		return fleet.Errorf(fleet.Unauthenticated, "the login of %q has ended", name).WithHint(sso.LoginHint)
	}
	return fleet.Errorf(fleet.Unauthenticated, "the key of operator %q is not known to the fleet", name).
		WithHint("the credential was revoked or has expired, or the fleet was re-created: use another with --credential FILE, or run fleet logout and then fleet login; " +
			"after a restore, operators that are newer than the backup must be added again with fleet operator add")
}

// principal returns the caller with their current permissions.
func (s *Server) principal(store *state.Store, c apicall.Caller) (*fleet.Operator, error) {
	o, err := store.Principal(c.Operator, c.Key)
	if err != nil {
		if c.Person {
			return nil, fleet.Errorf(fleet.Unauthenticated, "%v", err).WithHint(sso.LoginHint)
		}
		return nil, keyGoneError(c.Operator)
	}
	if !o.Over(s.cfg.FleetTime().UnixNano()) {
		return o, nil
	}

	// The caller has expired. If they can regain access themselves, tell them how.
	switch {
	case approvedLease(store, c.Key) != nil:
		return nil, errRequestAgain(o.Roles[0], o.Expiry())
	case c.Person:
		return nil, fleet.Errorf(fleet.Unauthenticated, "%s", o.Expiry()).WithHint(sso.LoginHint)
	}
	return nil, keyGoneError(c.Operator)
}

func keyGoneError(name fleet.OperatorName) error {
	return fleet.Errorf(fleet.Unauthenticated, "the key of operator %q is no longer known to the fleet", name)
}
