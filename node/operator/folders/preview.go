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
func (p *Plan) PreviewHosts(ctx context.Context, starting func(association string, hosts int)) ([]associations.Preview, error) {
	planned := associations.Planned{Unstored: p.wouldStore, Relabels: len(p.relabeledHosts()) > 0}
	for _, change := range p.Changes {
		if change.Type == definition.Parameter {
			planned.Parameters = append(planned.Parameters, change.Name)
		}
		if change.Type == fleet.GrantType && change.Change != Remove {
			planned.Grants = append(planned.Grants, change.Name)
		}
	}
	return p.linter.Preview(ctx, planned, starting)
}

// wouldStore reports whether a version exists only after the plan is applied.
func (p *Plan) wouldStore(u ssm.Use) bool {
	change := findChange(p.Changes, u.Type, u.Name)
	return change != nil && u.Version > change.From
}
