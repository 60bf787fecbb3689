package recordings

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// explainMissing returns the error for a recording that no reachable voter has. Only two voters store
// each recording, so it may still be on one that is unreachable or is no longer a voter. In that
// case the error tells the user where to look. Otherwise it is notFound.
//
// Only the hint names hosts, so that the API can hide them from limited roles.
func (s *Store) explainMissing(ctx context.Context, id fleet.CommandID, unreachable []fleet.NodeID, notFound error) error {
	trust := s.host.Store().Trust()
	if trust == nil {
		return notFound
	}
	former := formerVotersOf(trust)
	wasRecovered := trust.Epoch > 1 // each forced recovery of the fleet starts a new epoch

	var places []string
	if len(unreachable) > 0 {
		places = append(places, fmt.Sprintf("the unreachable voters (%s)", s.formatNames(unreachable)))
	}
	if len(former) > 0 {
		places = append(places, fmt.Sprintf("the former voters (%s)", s.formatNames(former)))
	} else if wasRecovered {
		places = append(places, "the voters from before the fleet was recovered")
	}
	if len(places) == 0 {
		return notFound
	}

	// Do not suggest a search if the session's summary shows that it was never recorded.
	found, err := s.List(ctx, &fleet.ListSessionSummariesRequest{Prefix: string(id), MaxResults: 1})
	if err != nil {
		return err
	}
	if len(found.Sessions) > 0 && found.Sessions[0].Recorded == fleet.RecordedNo {
		return notFound
	}
	return fleet.Errorf(fleet.NotFound, "the recording of session %s is unavailable: no reachable voter has it", id).
		WithHint("if the session was recorded, look for recordings/%s in the data directory of %s", id, strings.Join(places, " or "))
}

// formerVotersOf returns the hosts that recently stopped being voters. Such a host's key remains in
// trust.Issuers for at least a week.
func formerVotersOf(trust *identity.Trust) (former []fleet.NodeID) {
	for _, issuer := range trust.Issuers {
		if !trust.HasVoter(issuer.Node) {
			former = append(former, issuer.Node)
		}
	}
	return former
}

// formatNames lists the names of hosts, including those that were removed from the fleet.
func (s *Store) formatNames(hosts []fleet.NodeID) string {
	var names []string
	for _, id := range hosts {
		name := s.host.NameOf(id)
		if r := s.host.Store().Removal(id); r != nil {
			name = r.Node.Name
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}
