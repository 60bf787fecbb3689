package run

import (
	"context"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// listedPrefix is the length of the short IDs in listings, which can show commands of any age.
const listedPrefix = 8

// findOlder searches the whole history for an ID prefix. It stops at the newest match, because a
// prefix of this length is very unlikely to have another.
func findOlder(ctx context.Context, api *client.Client, prefix string, of Kind) (fleet.CommandID, error) {
	req := ssm.ListCommandsRequest{Filters: of.Filters, MaxResults: commandsPage}
	for {
		var page ssm.ListCommandsResult
		if err := ops.ListCommands.Call(ctx, api, req, &page); err != nil {
			return "", err
		}
		for _, cmd := range page.Commands {
			if strings.HasPrefix(cmd.CommandId, prefix) {
				return fleet.CommandID(cmd.CommandId), nil
			}
		}

		if page.NextToken == "" {
			return "", fleet.Errorf(fleet.NotFound, "no %s has an ID that starts with %s", of.noun, prefix).
				WithHint("list them with: fleet %s ls", of.noun)
		}
		req.NextToken = page.NextToken
	}
}
