package api

// This file builds the errors that explain why an access request's key was rejected.

import (
	"fmt"

	"fleet/node/api/executionapi"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// approvedLease returns the lease that has a key if approvers granted it, or else nil.
func approvedLease(store *state.Store, key fleet.KeyID) *state.Lease {
	if l := store.Lease(key); l != nil && l.Execution != "" {
		return l
	}
	return nil
}

func errRequestAgain(role, problem string) error {
	return fleet.Errorf(fleet.Unauthenticated, "%s", problem).
		WithHint("ask again with your own credential: fleet access request %s --until 1h --reason TEXT", role)
}

// explainMissingLease returns an error that explains why the key of an access request has no lease.
// It returns nil if no stored request has that key.
func explainMissingLease(store *state.Store, name fleet.OperatorName, key fleet.KeyID) error {
	for _, e := range store.Executions() {
		if e.Type != fleet.AccessType {
			continue
		}
		req, err := engine.ParseAccessRequest(executionapi.StartOf(store.View, e))
		if err != nil || req.Name != string(name) {
			continue
		}
		var public fleet.PublicKey
		copy(public[:], req.PublicKey)
		if public.ID() != key {
			continue
		}

		switch {
		case e.Open():
			return fleet.Errorf(fleet.Unauthenticated, "request %.8s is not approved yet", e.ID).
				WithHint("keep this credential; approvers answer with: fleet approve %.8s", e.ID)
		case e.Status == fleet.ExecutionSuccess:
			return errRequestAgain(e.Role, fmt.Sprintf("the lease of request %.8s has ended", e.ID))
		default:
			return errRequestAgain(e.Role, fmt.Sprintf("request %.8s ended without a lease", e.ID))
		}
	}
	return nil
}
