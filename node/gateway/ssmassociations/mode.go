package ssmassociations

import "fleet/node/fleet"

// setMode makes a new association follow SSM. A stored one keeps its mode.
func (v *storedVersion) setMode(old *storedVersion) {
	isNew := old.view.Version == 0
	switch {
	case v.Schedule == fleet.ScheduleBoot: // SSM has no such schedule
		v.Mode = ""
	case isNew:
		v.Mode = fleet.ModeSSM
	}
}
