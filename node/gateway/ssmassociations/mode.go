package ssmassociations

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// setMode makes a new association follow SSM. A stored one keeps its mode.
func (v *storedVersion) setMode(ctx context.Context, c *call.Call, old *storedVersion) error {
	if v.Schedule == fleet.ScheduleBoot { // SSM has no such schedule
		v.Mode = ""
		return nil
	}
	if isStored := old.view.Version != 0; isStored {
		return nil
	}

	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, c.API, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return err
	}
	if caller.FeatureLevel < entry.Level7 {
		c.Warn("unlike in SSM, a version that exceeds MaxErrors does not become active, and scheduled runs have no rate control: " +
			"upgrade all voters, and create the association again")
		return nil
	}

	v.Mode = fleet.ModeSSM
	return nil
}
