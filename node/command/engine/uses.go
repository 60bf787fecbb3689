package engine

// A task refers to definitions, such as documents and parameters, by name. The reference can have a
// selector, like the 3 in "deploy:3". A use (fleet.ExecutionUse) records the version that it resolved to.
//
// The rollout of an association stores its uses, for two purposes. A reference that later resolves to
// another version starts a new rollout. Until that has passed, the stored uses serve as pins, so that
// hosts get only the versions that were rolled out.

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// maxUses keeps a record within entry.MaxRecord.
const maxUses = 16 << 10 // bytes

func checkUses(encoded []byte) error {
	if len(encoded) > maxUses {
		return fleet.Errorf(fleet.TooLarge,
			"the names of the documents and parameters that it uses total %d bytes; the limit is %d", len(encoded), maxUses)
	}
	return nil
}

// changedUse returns a reference that now resolves to a different version, or nil.
func changedUse(v state.View, uses []fleet.ExecutionUse) *fleet.ExecutionUse {
	for i, u := range uses {
		if useChanged(v, u) {
			return &uses[i]
		}
	}
	return nil
}

func useChanged(v state.View, use fleet.ExecutionUse) bool {
	if use.Type == fleet.PackageType {
		return hasNewDefault(v, use)
	}
	current, err := v.FindVersion(use.Type, use.Name, use.Selector)
	return err != nil || !use.Is(current)
}

// findVersion resolves a reference to a definition version. If r.pins is set, it finds only
// pinned versions. Otherwise it records the version in r.uses.
func (r *run) findVersion(typ, name, selector string) (*fleet.DefinitionVersion, error) {
	if r.pins != nil {
		return r.findRolledOutVersion(typ, name, selector)
	}

	if v := r.findHeldVersion(typ, name, selector); v != nil {
		return v, nil
	}

	v, err := r.allowedVersion(typ, name, selector)
	if err != nil {
		return nil, err
	}
	if indexOfUse(r.uses, typ, name, selector) < 0 {
		r.uses = append(r.uses, fleet.ExecutionUse{Type: typ, Name: name, Selector: selector, Version: v.N, Stamp: v.Stamp})
	}
	return v, nil
}

// indexOfUse returns the position of a reference in uses, or -1.
func indexOfUse(uses []fleet.ExecutionUse, typ, name, selector string) int {
	return slices.IndexFunc(uses, func(u fleet.ExecutionUse) bool {
		return u.Type == typ && u.Name == name && u.Selector == selector
	})
}

// findRolledOutVersion returns the version that r.pins has for a reference.
func (r *run) findRolledOutVersion(typ, name, selector string) (*fleet.DefinitionVersion, error) {
	if i := indexOfUse(r.pins, typ, name, selector); i >= 0 {
		// Compare the stamp too, because a version number can be reused after a removal.
		pin := r.pins[i]
		v, err := r.FindVersion(typ, name, fmt.Sprint(pin.Version))
		if err == nil && v.Stamp == pin.Stamp {
			return v, nil
		}
	}
	return nil, fleet.Errorf(fleet.NotFound, "the version of %s %s that was rolled out no longer exists",
		state.DefinitionNoun(typ), name)
}
