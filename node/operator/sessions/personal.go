package sessions

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/ssm"
)

// PersonalAccountsByHost returns the personal accounts that the newest stored sessions used on each host.
// Only the hosts know whether those sessions left background jobs.
func PersonalAccountsByHost(ctx context.Context, api *client.Client, newest int) (map[fleet.NodeID][]string, error) {
	found, err := run.Newest(ctx, api, ssm.ListCommandsRequest{Filters: run.Sessions.Filters}, newest)
	if err != nil {
		return nil, err
	}

	accounts := map[fleet.NodeID][]string{}
	for _, session := range found.Commands {
		for _, id := range session.InstanceIds {
			host := fleet.NodeID(id)
			if session.PersonalAccount != "" && !slices.Contains(accounts[host], session.PersonalAccount) {
				accounts[host] = append(accounts[host], session.PersonalAccount)
			}
		}
	}
	return accounts, nil
}
