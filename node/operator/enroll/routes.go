package enroll

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/protocol/bootstrap"
)

const openPortHint = "open the port on the voters; for ufw and firewalld, list the voters and add --open-firewall"

// A routeCheck tests whether a host can connect to the voters.
type routeCheck struct {
	fleet     fleet.ID
	addresses []string
	names     map[string]string // by address, for the hosts that are being enrolled

	// planned is set if the voters do not run yet. A refused connection is then the best
	// evidence of a route that they can give.
	planned bool
}

func (e *enrollment) checkRoutes(ctx context.Context) error {
	check := routeCheck{fleet: e.Credential.Fleet, names: map[string]string{}}
	for _, h := range e.remaining() {
		check.names[h.facts.Address] = h.nodeName
	}
	if e.fleetExists() {
		check.addresses = e.api.Quorum()
	} else {
		check.planned = true
		check.addresses = e.creation.checkVoterAddresses()
	}

	if e.OpenFirewall {
		for _, h := range e.where((*host).hasFirewall) {
			if i := slices.Index(check.addresses, h.facts.Address); i >= 0 {
				check.addresses = slices.Delete(check.addresses, i, i+1)
				h.warn("the route to this voter is not checked, because its port may still be closed", "")
			}
		}
	}

	if len(check.addresses) == 0 {
		return nil
	}
	return e.forEach(ctx, "checking the route to the voters from", e.where((*host).isNew), check.run)
}

func (c routeCheck) run(ctx context.Context, h *host) error {
	var routes []bootstrap.Route
	if err := h.call(ctx, bootstrap.StepProbe, c.addresses, &routes); err != nil {
		return err
	}
	if len(routes) != len(c.addresses) {
		return fmt.Errorf("the host reported %d of %d routes", len(routes), len(c.addresses))
	}
	return c.judge(h, routes)
}

// judge requires a route to every voter of a new fleet. In an existing fleet, a voter may be
// down, so one route is enough.
func (c routeCheck) judge(h *host, routes []bootstrap.Route) error {
	var problems []string
	for i, route := range routes {
		if reason := c.problem(route); reason != "" {
			problems = append(problems, fmt.Sprintf("cannot reach the voter at %s: %s", c.describe(c.addresses[i]), reason))
		}
	}
	if len(problems) == 0 {
		return nil
	}

	if c.planned || len(problems) == len(routes) {
		return fleet.Errorf(fleet.Unavailable, "%s", problems[0]).WithHint(openPortHint)
	}
	h.warn("some voters are unreachable", "after the host has joined, run fleet doctor there")
	return nil
}

// describe adds the host's name to an address, if it is known.
func (c routeCheck) describe(address string) string {
	if name := c.names[address]; name != "" {
		return address + " (" + name + ")"
	}
	return address
}

// problem returns why a route is unusable, or "".
func (c routeCheck) problem(route bootstrap.Route) string {
	switch {
	case route.Refused && c.planned:
		return ""
	case route.Error != "":
		return route.Error
	case route.Fleet != c.fleet:
		return "another fleet responds there"
	}
	return ""
}
