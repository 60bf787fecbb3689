package recordings

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// explainMissing replaces notFound if unreachable or former voters may have the recording.
// Only the hint names hosts, so that the API can hide them from limited roles.
func (k *Store) explainMissing(ctx context.Context, id fleet.CommandID, unreachable []fleet.NodeID, notFound error) error {
	var former []fleet.NodeID
	trust := k.host.Store().Trust()
	if trust == nil {
		return notFound
	}
	for _, i := range trust.Issuers { // a former voter's key stays listed for at least a week
		if !slices.ContainsFunc(trust.Voters, func(v identity.TrustVoter) bool { return v.Node == i.Node }) {
			former = append(former, i.Node)
		}
	}

	var places []string
	if len(unreachable) > 0 {
		places = append(places, fmt.Sprintf("the unreachable voters (%s)", k.names(unreachable)))
	}
	if len(former) > 0 {
		places = append(places, fmt.Sprintf("the former voters (%s)", k.names(former)))
	} else if trust.Epoch > 1 {
		places = append(places, "the voters from before the fleet was recovered")
	}
	if len(places) == 0 {
		return notFound
	}

	found, err := k.List(ctx, &fleet.ListSessionSummariesRequest{Prefix: string(id), MaxResults: 1})
	if err != nil {
		return err
	}
	if len(found.Sessions) > 0 && found.Sessions[0].Recorded == fleet.RecordedNo {
		return notFound
	}
	return fleet.Errorf(fleet.NotFound, "the recording of session %s is unavailable: no reachable voter has it", id).
		WithHint("if the session was recorded, look for recordings/%s in the data directory of %s", id, strings.Join(places, " or "))
}

func (k *Store) names(hosts []fleet.NodeID) string {
	var names []string
	for _, id := range hosts {
		name := k.host.NameOf(id)
		if r := k.host.Store().Removal(id); r != nil {
			name = r.Node.Name
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}
