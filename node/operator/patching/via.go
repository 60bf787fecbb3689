package patching

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/protocol/patchwire"
)

// buildViaParameter returns the value of the patch document's Via parameter for the peers in sets. All hosts
// try the peers in the same order, so that only one peer downloads each package.
func (set *Set) buildViaParameter(ctx context.Context, api *client.Client, sets []string) ([]string, error) {
	nodes, err := set.resolve(ctx, api, sets)
	if err != nil {
		return nil, err
	}
	if len(nodes) > patchwire.MaxPeers {
		return nil, fleet.Errorf(fleet.Invalid, "%d peers are selected; the limit is %d", len(nodes), patchwire.MaxPeers)
	}
	return operator.Map(NewSet(nodes, set.Now).Sorted(), func(h *Host) string { return h.Name + "=" + string(h.InstanceId) }), nil
}
