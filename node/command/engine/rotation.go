package engine

// A revision has the current value of every parameter that an association uses. After one value has failed
// its rollout, a rotated secret would therefore fail with it, and the hosts would keep a secret that may be
// compromised or about to expire.
//
// So the secret first gets a rollout of its own, a rotation, which holds the other parameters at their
// active values. The failed value is then tried once more, as after any change.

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// valuesToHold returns the active values of the parameters that have failed, if the next rollout of an
// association is a rotation. Otherwise it returns nil.
func valuesToHold(v state.View, name string) (held []fleet.ExecutionUse) {
	rollouts := v.Rollouts(name)
	active, last := rollouts.Active, rollouts.Last
	if active == nil || last == nil || last.Activated {
		return nil
	}
	if active.Source != v.Newest(fleet.AssociationType, name).Index {
		return nil // a newer version has failed, and a rollout cannot return to an earlier one
	}

	// Any other change since the failure may be its fix, so it gets an ordinary rollout.
	changed := slices.DeleteFunc(slices.Clone(last.Uses), func(use fleet.ExecutionUse) bool { return use.Held || !useChanged(v, use) })
	isNoSecret := func(use fleet.ExecutionUse) bool { return !isSecretUse(v, use) }
	if len(changed) == 0 || slices.ContainsFunc(changed, isNoSecret) {
		return nil
	}

	for _, use := range active.Uses {
		isRotated := indexOfUse(changed, use.Type, use.Name, use.Selector) >= 0
		if use.Type == definition.Parameter && useChanged(v, use) && !isRotated {
			use.Held = true
			held = append(held, use)
		}
	}
	return held
}

func isSecretUse(v state.View, use fleet.ExecutionUse) bool {
	current, err := v.FindVersion(use.Type, use.Name, use.Selector)
	return err == nil && current.Attributes[definition.ParameterType] == definition.TypeSecureString
}

// findHeldVersion returns the version at which r.held holds a reference, and records that use. It returns
// nil if the reference is not held, or that version no longer exists.
func (r *run) findHeldVersion(typ, name, selector string) *fleet.DefinitionVersion {
	i := indexOfUse(r.held, typ, name, selector)
	if i < 0 {
		return nil
	}
	use := r.held[i]
	v, err := r.FindVersion(typ, name, fmt.Sprint(use.Version))
	if err != nil || !use.Is(v) {
		return nil
	}

	if indexOfUse(r.uses, typ, name, selector) < 0 {
		r.uses = append(r.uses, use)
	}
	return v
}

// splitHeld separates the uses that a rotation holds from the others.
func splitHeld(uses []fleet.ExecutionUse) (held, current []fleet.ExecutionUse) {
	for _, use := range uses {
		if use.Held {
			held = append(held, use)
		} else {
			current = append(current, use)
		}
	}
	return held, current
}
