package paramexpiry

// A restore or recovery loses the latest changes, which may have extended or canceled an Expiration
// policy. A deletion cannot be undone, so a policy from before it causes a warning instead, unless an
// operator has reviewed it: "fleet backup resume" lists all expiration dates.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/parampolicy"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// mayHaveLostExtension reports whether a parameter's policies must not delete it.
func mayHaveLostExtension(v state.View, d *fleet.Definition) bool {
	resumedSince := v.ResumedAt() != 0 && !v.PredatesRestore(v.ResumedAt())
	return v.PredatesRestore(lastStored(v, d)) && !resumedSince
}

// lastStored returns when a parameter's value or its policies were last stored.
func lastStored(v state.View, d *fleet.Definition) int64 {
	stamp := d.Newest().Stamp
	for _, a := range d.Annotations {
		if request := v.DefineRequest(a.Index); a.Key == fleet.PoliciesAnnotation && request != nil {
			stamp = max(stamp, request.Stamp)
		}
	}
	return stamp
}

// FleetWarnings names the expired parameters that are kept.
func (p *Part) FleetWarnings() []fleet.Warning {
	held := findHeld(p.Host.Store().Snapshot().View, p.Host.Now())
	if len(held) == 0 {
		return nil
	}
	return []fleet.Warning{warning.ExpirationHeld.With(fleet.FewOf(held))}
}

func findHeld(v state.View, now time.Time) (names []string) {
	neverRestored := v.Condition(state.RestoreCondition) == nil
	if neverRestored || v.PausedSince() != 0 { // a pause has its own warning
		return nil
	}

	for _, d := range v.DefinitionsOfType(definition.Parameter) {
		if !d.Newest().Removed && parampolicy.Of(d).Expired(now) && mayHaveLostExtension(v, d) {
			names = append(names, d.Name)
		}
	}
	return names
}
