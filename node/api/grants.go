package api

import (
	"fleet/node/feature/keyring"
	"fleet/node/fleet"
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
