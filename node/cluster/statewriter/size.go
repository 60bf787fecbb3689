package statewriter

import (
	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

const nearlyFull = 9500 // hosts

// SizeWarnings warns when the fleet approaches fleet.MaxHosts.
func (w *Writer) SizeWarnings() []fleet.Warning {
	hosts := w.cfg.FSM.Store().NodeCount()
	if hosts < nearlyFull {
		return nil
	}
	return []fleet.Warning{warning.FleetSize.With(hosts, fleet.MaxHosts)}
}
