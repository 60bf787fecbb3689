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
	blamed  []string // the addresses of planned voters that have failed this check
}

// checkRoutes fails the hosts that lack a route. It skips the voters among stillClosed, whose firewalls
// the run will open.
func (e *enrollment) checkRoutes(ctx context.Context, stillClosed []*host) error {
	check := routeCheck{fleet: e.Credential.Fleet, names: map[string]string{}}
	for _, h := range e.remaining() {
		check.names[h.facts.Address] = h.nodeName
	}
	if e.fleetExists() {
		check.addresses = slices.Clone(e.api.Quorum())
	} else {
		check.planned = true
		check.addresses = e.creation.checkVoterAddresses()
	}

	for _, h := range stillClosed {
		if i := slices.Index(check.addresses, h.facts.Address); i >= 0 {
			check.addresses = slices.Delete(check.addresses, i, i+1)
			e.routesUnchecked = true
			if e.DryRun {
				h.warn("the route to this voter is not checked, because its port may still be closed", "")
			}
		}
	}
	if len(check.addresses) == 0 {
		return nil
	}

	if err := e.forEach(ctx, "checking the route to the voters from", e.where((*host).isNew), check.probe); err != nil {
		return err
	}
	probed := e.where((*host).isNew)
	if check.planned {
		check.blameVoters(e.creation.voters, probed)
	}
	for _, h := range e.where((*host).isNew) {
		h.Err = check.judge(h, h.routes)
	}
	return nil
}

func (c *routeCheck) probe(ctx context.Context, h *host) error {
	if err := h.call(ctx, bootstrap.StepProbe, c.addresses, &h.routes); err != nil {
		return err
	}
	if len(h.routes) != len(c.addresses) {
		return fmt.Errorf("the host reported %d of %d routes", len(h.routes), len(c.addresses))
	}
	return nil
}

// blameVoters fails each planned voter that no other host reaches. The cause is then on its side, so
// those routes do not count against the others.
func (c *routeCheck) blameVoters(voters, probed []*host) {
	for _, voter := range voters {
		i := slices.Index(c.addresses, voter.facts.Address)
		others := slices.DeleteFunc(slices.Clone(probed), func(h *host) bool { return h == voter })
		reaches := func(h *host) bool { return c.problem(h.routes[i]) == "" }
		if voter.failed() || i < 0 || len(others) == 0 || slices.ContainsFunc(others, reaches) {
			continue
		}

		hint := fmt.Sprintf("open port %d for TCP and UDP in its firewall", voter.facts.Port)
		if voter.hasFirewall() {
			hint = fmt.Sprintf("%s is active there; to open port %d, add --open-firewall", voter.system.firewall, voter.facts.Port)
		}
		voter.Err = fleet.Errorf(fleet.Unavailable, "no other host reaches this voter at %s: %s", c.addresses[i], c.problem(others[0].routes[i])).
			WithHint("%s", hint)
		c.blamed = append(c.blamed, c.addresses[i])
	}
}

// judge requires a route to every voter of a new fleet. In an existing fleet, a voter may be
// down, so one route is enough.
func (c *routeCheck) judge(h *host, routes []bootstrap.Route) error {
	var problems []string
	for i, route := range routes {
		if reason := c.problem(route); reason != "" && !slices.Contains(c.blamed, c.addresses[i]) {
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
func (c *routeCheck) describe(address string) string {
	if name := c.names[address]; name != "" {
		return address + " (" + name + ")"
	}
	return address
}

// problem returns why a route is unusable, or "".
func (c *routeCheck) problem(route bootstrap.Route) string {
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
