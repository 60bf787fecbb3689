package engine

import (
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Grants returns the stored grants.
func Grants(v state.View) (policy.Grants, error) {
	grants := policy.Grants{}
	for _, d := range v.DefinitionsOfType(fleet.GrantType) {
		if d.Newest().Removed {
			continue
		}
		grant, err := definition.ParseGrant(v.DefinedContent(d.Newest().Content))
		if err != nil {
			return nil, err
		}
		grants[d.Name] = grant
	}
	return grants, nil
}

// checkGrantedLabels denies labels that would give a host secrets that the run's owner may not read.
// Apply does not read grants, so this is left to the voters that sign the effect.
func (r *runbookRun) checkGrantedLabels(tags []entry.Tag) error {
	grants, err := Grants(r.View)
	if err != nil {
		return err
	}
	return grants.CheckLabels(r.owner, entry.Labels(tags))
}
