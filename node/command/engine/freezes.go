package engine

// A change freeze skips the scheduled runs of an association that has SkipDuringFreeze. The voters skip
// those that they would start, and give hosts the periods for the others.

import (
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/window"
)

// obeysFreezes reports whether a freeze would skip the rollout that is about to start.
func (r *associationRun) obeysFreezes() bool {
	return association.ObeysFreezes(r.association) || (r.association.SkipDuringFreeze && r.onSchedule)
}

// freezesOfJob returns the periods that hosts must obey for an active revision. Voters must agree on
// them without a clock, so it drops only those that had ended by the association's last rollout.
func (r *associationRun) freezesOfJob(a *Active) (periods association.Freezes, _ error) {
	if !a.Association.SkipDuringFreeze {
		return nil, nil
	}

	for _, d := range r.DefinitionsOfType(fleet.FreezeType) {
		if d.Newest().Removed {
			continue
		}
		freeze, err := window.ParseFreeze(r.DefinedContent(d.Newest().Content))
		if err != nil {
			return nil, fmt.Errorf("cannot read change freeze %s: %w", d.Name, err)
		}
		if !window.Covers(freeze.Windows, a.Name) {
			continue
		}

		for _, p := range freeze.Periods {
			if p.Until.After(time.Unix(0, a.Settled)) {
				periods = append(periods, association.Freeze{Name: d.Name, From: p.From.Unix(), Until: p.Until.Unix()})
			}
		}
	}

	if len(periods) > association.MaxFreezes {
		return nil, fleet.Errorf(fleet.TooLarge, "its change freezes have %d periods, and the limit is %d", len(periods), association.MaxFreezes)
	}
	return periods, nil
}
