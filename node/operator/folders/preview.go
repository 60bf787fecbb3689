package folders

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// PreviewHosts asks hosts what applying the plan would change on them. It stores no definition.
// starting is called before the hosts of each association are asked.
func (r *Plan) PreviewHosts(ctx context.Context, starting func(association string, hosts int)) ([]associations.Preview, error) {
	planned := associations.Planned{Unstored: r.wouldStore, Relabels: len(r.relabeledHosts()) > 0}
	for _, change := range r.Changes {
		if change.Type == definition.Parameter {
			planned.Parameters = append(planned.Parameters, change.Name)
		}
		if change.Type == fleet.GrantType && change.Change != Remove {
			planned.Grants = append(planned.Grants, change.Name)
		}
	}
	return r.linter.Preview(ctx, planned, starting)
}

// wouldStore reports whether a version exists only after the plan is applied.
func (r *Plan) wouldStore(u ssm.Use) bool {
	change := findChange(r.Changes, u.Type, u.Name)
	return change != nil && u.Version > change.From
}
