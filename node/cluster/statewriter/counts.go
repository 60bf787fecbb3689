package statewriter

import (
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// checkCount rejects changes that together add too many definitions of a type.
func checkCount(v state.View, t definition.Type, items []entry.DefineItemV1) error {
	if t.Max == 0 {
		return nil
	}

	names := map[string]bool{}
	for _, d := range v.DefinitionsOfType(t.Name) {
		if !d.Newest().Removed {
			names[d.Name] = true
		}
	}
	before := len(names)

	for _, item := range items {
		if item.Remove {
			delete(names, item.Name)
		} else {
			names[item.Name] = true
		}
	}

	// A fleet that is already over the limit can still edit and remove definitions.
	if len(names) > max(before, t.Max) {
		return fleet.Errorf(fleet.TooLarge, "the fleet has reached the limit of %d %s", t.Max, t.Plural()).Because(fleet.TooManyOfType)
	}
	return nil
}
