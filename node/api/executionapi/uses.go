package executionapi

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/distributor"
	"fleet/raftfsm/state"
)

// usedVersion names the version of a definition that an execution used. Users know a package only by
// the version in its manifest, and would mistake the number of its definition for that.
func usedVersion(v state.View, use fleet.ExecutionUse) string {
	if use.Type != fleet.PackageType {
		return fmt.Sprint(use.Version)
	}

	const gone = "(removed)"
	version, err := v.FindVersion(use.Type, use.Name, fmt.Sprint(use.Version))
	if err != nil || !use.Is(version) {
		return gone
	}
	p, err := distributor.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return gone
	}
	return p.Spec.Version
}
