package snapshots

// This file selects the "stores" of a snapshot, which are the hosts that keep a copy of its files.
// The user can name them with --store. Otherwise an earlier choice applies, or else the voters are
// used.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/snapshot"
)

// namedStores resolves Options.Stores to sorted IDs. It returns nil for the voters.
func (s *Storing) namedStores(ctx context.Context) ([]fleet.NodeID, error) {
	if len(s.Options.Stores) == 0 || slices.Equal(s.Options.Stores, []string{Voters}) {
		return nil, nil
	}

	hosts, err := targets.Resolve(ctx, s.api, targets.Selector{Sets: s.Options.Stores})
	if err != nil {
		return nil, fmt.Errorf("--store: %w", err)
	}
	if err := hosts.Require(); err != nil {
		return nil, fmt.Errorf("--store: %w", err)
	}

	for _, n := range hosts.Nodes {
		if n.Platform != "" { // empty means Linux
			return nil, fleet.Errorf(fleet.Invalid, "--store: %s runs %s, and a store requires Linux", n.Name, n.Platform)
		}
	}
	if len(hosts.Nodes) > snapshot.MaxStores {
		return nil, fleet.Errorf(fleet.Invalid, "--store selects %d hosts; the limit is %d", len(hosts.Nodes), snapshot.MaxStores)
	}

	ids := operator.Map(hosts.Nodes, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId })
	slices.Sort(ids)
	return ids, nil
}

// chooseStores sets s.available to the snapshot's store hosts that respond. Those are the voters,
// unless the snapshot names others. It can go ahead without some of them, but not if that would
// leave a single copy.
func (s *Storing) chooseStores(states []fleet.StoreView) error {
	var absent []string
	for _, store := range states {
		selected := store.Voter
		if len(s.View.Stores) > 0 {
			selected = slices.Contains(s.View.Stores, store.InstanceId)
		}
		if !selected {
			continue
		}

		if store.Error != "" {
			absent = append(absent, store.Name+": "+store.Error)
		} else {
			s.available = append(s.available, store)
		}
	}

	const minCopies = 2
	changesOnlyMaxAge := s.existing != nil && len(s.Options.Stores) == 0 && s.Options.MaxAgeDays != 0
	switch {
	case changesOnlyMaxAge: // the limit can change while stores are offline
	case len(absent) > 0 && len(s.available) < minCopies:
		return fleet.Errorf(fleet.Conflict, "fewer than two store hosts are available; %s", strings.Join(absent, "; ")).
			WithHint("repair them, or name others with --store")
	case len(absent) > 0:
		s.Notes = append(s.Notes, "these stores get their copy later: "+strings.Join(absent, "; "))
	case len(s.available) == 1:
		s.Notes = append(s.Notes, "only "+s.available[0].Name+" stores the snapshot; name two or more hosts with --store")
	}
	return nil
}

func (s *Storing) storeHosts(ctx context.Context) ([]fleet.NodeView, error) {
	ids := operator.Map(s.available, func(v fleet.StoreView) string { return string(v.InstanceId) })
	return targets.Describe(ctx, s.api, fleet.DescribeNodesRequest{Nodes: ids})
}
