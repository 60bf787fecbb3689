package patching

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
)

// checkSnapshot rejects a mistyped name, which would make the hosts unknown. It also keeps an
// agent that ignores its default from installing versions that its snapshot does not have.
func (p *Set) checkSnapshot(ctx context.Context, api *client.Client, operation string, o Options) error {
	if o.Snapshot != "" {
		return definitions.CheckSnapshot(ctx, api, o.Snapshot)
	}
	if len(o.Via) > 0 || operation != patchspec.Install {
		return nil
	}

	fleetDefault, err := definitions.DefaultSnapshot(ctx, api)
	if err != nil {
		return err
	}
	var old []string
	for _, n := range p.nodes {
		if snapshot.DefaultOf(n.Labels, fleetDefault) != "" && snapshot.Ignores(n.AgentVersion) {
			old = append(old, n.Name)
		}
	}
	if len(old) == 0 {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "%s would ignore the default snapshot, and install from the repositories", fleet.FewOf(old)).
		WithHint("upgrade the agent (fleet upgrade --help), or leave those hosts out with --exclude")
}
