package folders

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/folder"
)

// RenameWarnings warns if the plan may rename an association. To the fleet, that is a new
// association, which has no active version for hosts to go back to.
func (p *Plan) RenameWarnings() []fleet.Warning {
	names := map[string][]string{} // by kind of change
	for _, c := range p.Changes {
		if c.Type == fleet.AssociationType {
			names[c.Change] = append(names[c.Change], c.Name)
		}
	}
	if len(names[Create]) == 0 || len(names[Remove]) == 0 {
		return nil
	}

	return []fleet.Warning{{
		Message: fmt.Sprintf("if the first rollout of %s fails, hosts do not go back to the pruned association %s",
			folder.Sample(names[Create]), folder.Sample(names[Remove])),
		Remedy: "to rename an association safely, change nothing else in the same apply",
	}}
}
