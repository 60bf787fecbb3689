package client

// This file rewrites the errors with which an older release rejects a newer client's
// request, so that they name the side to upgrade. Kind and code are kept, because
// callers depend on them.

import (
	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// explainOldVoter rewrites a voter's rejection of an operation that this client knows.
func explainOldVoter(operation string, e *fleet.Error) *fleet.Error {
	op, _ := ops.Lookup(operation)
	if e.Kind == fleet.NotFound && fleet.UnknownOperation.In(e) && op.Class != ops.Local {
		e.Message = "a voter runs an older release that does not support " + operation
		e.Hint = "upgrade the voters (fleet upgrade --help), or use a client of their release"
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
