package api

import (
	"fmt"

	"fleet/node/feature/keyring"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// grantStatus returns DefinitionView.GrantStatus.
func grantStatus(store *state.Store, d *fleet.Definition, v *fleet.DefinitionVersion) string {
	switch {
	case d.Type != fleet.GrantType || v.Removed || v.N != d.Newest().N:
		return ""
	case keyring.Dormant(store, d):
		return fleet.GrantDormant
	}
	return fleet.GrantActive
}

// dormantGrants warns about the dormant grants that the caller can read.
func (c *call) dormantGrants(store *state.Store) []fleet.Warning {
	var dormant []string
	for _, d := range store.Definitions(fleet.GrantType, "", "", 0) {
		if grantStatus(store, d, d.Newest()) == fleet.GrantDormant && c.scope.seesDefinition(d.Type, d.Name) {
			dormant = append(dormant, fmt.Sprintf("%s (owner %s)", d.Name, state.OwnerName(d.Newest())))
		}
	}
	if len(dormant) == 0 {
		return nil
	}
	return []fleet.Warning{warning.DormantGrants.With(fleet.FewOf(dormant))}
}
