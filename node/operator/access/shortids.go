package access

import (
	"context"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
)

// FullHostID returns the ID of the current or removed host whose ID starts with short. If there
// is none, it returns short, which may be a host's name.
func FullHostID(ctx context.Context, api *client.Client, short string) (string, error) {
	var hosts []fleet.NodeView
	for _, removed := range []bool{false, true} {
		found, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true, Removed: removed})

		// A caller who cannot list hosts did not take the word from a listing.
		if err != nil && fleet.KindOf(err) != fleet.Denied {
			return "", err
		}
		hosts = append(hosts, found...)
	}

	var byID, byName []string
	for _, host := range hosts {
		id := string(host.InstanceId)
		if strings.HasPrefix(id, short) {
			byID = append(byID, id)
		} else if host.Removed == nil && strings.EqualFold(host.Name, short) {
			byName = append(byName, id)
		}
	}
	if len(byID) == 0 {
		return short, nil
	}

	// Hosts choose their names and, with some effort, the start of their IDs. If either kind of
	// match took precedence, one host could receive the commands for another.
	return onlyID(short, append(byID, byName...))
}

// FullActivationID returns the ID of the activation whose ID starts with short.
func FullActivationID(ctx context.Context, api *client.Client, short string) (string, error) {
	all, err := Activations(ctx, api)
	if err != nil {
		return "", err
	}

	var matches []string
	for _, activation := range all {
		if strings.HasPrefix(activation.ActivationId, short) {
			matches = append(matches, activation.ActivationId)
		}
	}
	if len(matches) == 0 {
		return "", fleet.Errorf(fleet.Invalid, "no activation has an ID that starts with %s", short).
			WithHint("list them with: fleet activation ls")
	}
	return onlyID(short, matches)
}

func onlyID(short string, matches []string) (string, error) {
	if len(matches) > 1 {
		return "", fleet.Errorf(fleet.Conflict, "%s is ambiguous", short).WithHint("use a full ID: %s", strings.Join(matches, ", "))
	}
	return matches[0], nil
}
