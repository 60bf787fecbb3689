package client

// This file rewrites the errors with which an older release rejects a newer client's
// request, so that they name the side to upgrade. Kind and code are kept, because
// callers depend on them.

import (
	"fleet/node/compat"
	"fleet/node/fleet"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
)

const upgradeVoters = "upgrade the voters (fleet upgrade --help), or use a client of their release"

// explainOldVoter rewrites a voter's rejection of an operation that this client knows.
func explainOldVoter(operation string, e *fleet.Error) *fleet.Error {
	permission := compat.UnknownPermission(e.Message)
	op, _ := ops.Lookup(operation)

	switch {
	case fleet.UnknownOperation.In(e) && e.Kind == fleet.NotFound && op.Class != ops.Local:
		e.Message = "a voter runs an older release that does not support " + operation
		e.Hint = upgradeVoters
	case permission != "" && authz.Grantable(permission):
		e.Message = "a voter runs an older release that does not have the permission " + permission
		e.Hint = upgradeVoters
	case e.Kind == fleet.Invalid && e.Hint == "" && compat.RejectsUnknownKey(e.Message):
		e.Hint = "a voter may run an older release than this client: " + upgradeVoters
	}
	return e
}

// explainOldAgent rewrites the local agent's rejection of an operation that this client knows.
func explainOldAgent(operation string, e *fleet.Error) *fleet.Error {
	if e.Kind == fleet.NotFound && fleet.UnknownOperation.In(e) {
		e.Message = "the agent on this host runs an older release that does not support " + operation
		e.Hint = "upgrade fleet on this host and restart the agent"
	}
	return e
}
