package api

import (
	"context"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// getCallerIdentity returns the caller's authenticated identity.
func getCallerIdentity(_ context.Context, c *call, store *state.Store,
	_ *fleet.GetCallerIdentityRequest) (*fleet.GetCallerIdentityResult, error) {
	o := c.scope.By
	who := &fleet.GetCallerIdentityResult{
		FleetId:      store.Fleet().ID,
		FleetName:    store.Fleet().Name,
		Operator:     o.Name,
		KeyId:        c.caller.key.String(),
		Keys:         len(o.Keys),
		May:          append([]string{}, o.May...), // never null in JSON
		Created:      fleet.InstantOf(o.Created),
		Roles:        o.Held,
		Parent:       o.Parent,
		Login:        o.Login,
		FeatureLevel: store.Features(),
	}
	if o.Until != 0 {
		who.Until = fleet.InstantOf(o.Until)
	}
	return who, nil
}
