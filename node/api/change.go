package api

import (
	"context"

	"fleet/node/api/apicall"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// checkBasisReadable rejects an ApplyChange request whose basis the caller may not read. Whether
// the change succeeds would reveal the versions and the number of hidden definitions.
func checkBasisReadable(ctx context.Context, c *apicall.Call) error {
	req, err := apicall.Decode[fleet.ApplyChangeRequest](c.Body)
	if err != nil {
		return err
	}
	if err := c.ReadScope(ctx); err != nil {
		return err
	}

	if len(req.Basis.Totals) > 0 && !c.Scope.All {
		return policy.Denied("operator %q may not count all definitions: that requires Read", c.Caller.Operator)
	}
	for _, seen := range req.Basis.Unchanged {
		if !c.Scope.SeesDefinition(seen.Type, seen.Name) {
			return seen.Outdated() // as for a missing one; it may have been visible when the client read it
		}
	}
	return nil
}
