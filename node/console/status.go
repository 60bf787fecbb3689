package console

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/operator/voters"
	"fleet/node/spec/policy"
)

// status is an action rather than a read, because it must detect a lost quorum instead of
// falling back to a stale read.
var statusRoutes = []Route{action("status", getStatus)}

// status is what the frame around every view shows.
type status struct {
	Fleet    string
	Operator fleet.OperatorName
	NoQuorum bool   // reads return one voter's copy
	Zone     int    // time zone for times that the user types, in seconds east of UTC
	Scope    string `json:",omitempty"` // which hosts the operator sees, unless all
	Until    int64  `json:",omitempty"` // when the login to a shared console expires, in Unix seconds

	// Status is absent if it cannot be read; Problem says why.
	Status  *fleet.GetStatusResult `json:",omitempty"`
	Problem *problem               `json:",omitempty"`
}

func getStatus(ctx context.Context, c *caller, _ none) (status, error) {
	result, err := voters.Status(ctx, c.api)
	if ctx.Err() != nil {
		return status{}, ctx.Err()
	}
	if c.loginUntil != 0 && fleet.KindOf(err) == fleet.Unauthenticated {
		return status{}, err // returning this error logs the user out
	}
	s := status{Until: c.loginUntil, Fleet: c.api.FleetName(), Operator: c.api.Operator(), NoQuorum: lacksQuorum(err), Status: result, Problem: problemOf(err)}
	_, s.Zone = time.Now().Zone()
	c.noQuorum.Store(s.NoQuorum)
	if err == nil {
		access, err := targets.AccessOf(ctx, c.api)
		if s.Problem = problemOf(err); err == nil && access.HidesHosts() {
			s.Scope = access.Extent(policy.ReadHosts)
		}
	}
	return s, nil
}
