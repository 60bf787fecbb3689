package control

import (
	"fmt"

	"fleet/node/fleet"
)

const nearlyFull = 9500 // hosts

// SizeWarnings warns when the fleet approaches fleet.MaxHosts.
func (c *Control) SizeWarnings() []fleet.Warning {
	hosts := c.cfg.FSM.Store().NodeCount()
	if hosts < nearlyFull {
		return nil
	}
	return []fleet.Warning{{
		Code:    "FleetSize",
		Message: fmt.Sprintf("the fleet has %d hosts; new hosts cannot join once it has %d", hosts, fleet.MaxHosts),
		Remedy:  "remove unused hosts with fleet node rm, or create a second fleet",
	}}
}
