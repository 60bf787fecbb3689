package console

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/approvals"
	"fleet/node/operator/targets"
	"fleet/node/operator/voters"
	"fleet/node/spec/policy"
)

// status is an action rather than a read, because it must detect a lost quorum instead of
// falling back to a stale read.
var statusRoutes = withoutLease(action("status", getStatus))

// status is what the frame around every view shows.
type status struct {
	Fleet    string
	Operator fleet.OperatorName
	NoQuorum bool  // reads return one voter's copy
	Until    int64 `json:",omitempty"` // when the login to a shared console expires, in Unix seconds

	// These are absent if they cannot be read; Problem says why.
	Status  *fleet.GetStatusResult `json:",omitempty"`
	Access  *statusAccess          `json:",omitempty"`
	Problem *problem               `json:",omitempty"`
}

// statusAccess decides which pages and actions are shown.
type statusAccess struct {
	May         []string          // see access.Abilities; with a lease in use, those of the lease
	Scope       string            `json:",omitempty"` // which hosts are visible, unless all
	Requestable []string          // roles that need an approval
	Leases      []approvals.Lease // the active ones whose keys the console has, the longest first
}

func getStatus(ctx context.Context, c *caller, req struct{ Lease fleet.OperatorName }) (status, error) {
	result, err := voters.Status(ctx, c.api)
	if ctx.Err() != nil {
		return status{}, ctx.Err()
	}
	if c.login != nil && fleet.KindOf(err) == fleet.Unauthenticated {
		return status{}, err // returning this error logs the user out
	}

	s := status{
		Fleet:    c.api.FleetName(),
		Operator: c.api.Operator(),
		NoQuorum: lacksQuorum(err),
		Status:   result,
		Problem:  problemOf(err),
	}
	if c.login != nil {
		s.Until = c.login.expiry().Unix()
	}

	// A user who cannot read the fleet's status may still have other permissions.
	if err == nil || fleet.KindOf(err) == fleet.Denied {
		s.Access, err = c.accessWith(ctx, req.Lease)
		if err != nil {
			s.NoQuorum, s.Problem = lacksQuorum(err), problemOf(err)
		}
	}
	c.noQuorum.Store(s.NoQuorum)
	return s, nil
}

func (c *caller) accessWith(ctx context.Context, lease fleet.OperatorName) (*statusAccess, error) {
	may, requestable, err := access.Abilities(ctx, c.api)
	if err != nil {
		return nil, err
	}

	a := &statusAccess{May: may, Requestable: requestable}
	if len(requestable) > 0 {
		a.Leases, err = c.keys.Usable(ctx, c.api)
		if err != nil {
			return nil, err
		}
	}

	// The permissions of a lease in use replace the user's own.
	api := c.api
	if slices.ContainsFunc(a.Leases, func(l approvals.Lease) bool { return l.Name == lease }) {
		held, err := c.userForLease(ctx, lease)
		if err != nil {
			return nil, err
		}
		api = held.live
		held.noQuorum.Store(false)
		a.May, _, err = access.Abilities(ctx, api)
		if err != nil {
			return nil, err
		}
	}

	limits, err := targets.AccessOf(ctx, api)
	if err != nil {
		return nil, err
	}
	if limits.HidesHosts() {
		a.Scope = limits.Extent(policy.ReadHosts)
	}
	return a, nil
}
