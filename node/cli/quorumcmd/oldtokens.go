package quorumcmd

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/access"
)

// warnOfOldTokens is for a change of voters. A join token keeps the trust floor that it was
// created with, so the earlier voters can still deceive a host that uses it.
func warnOfOldTokens(ctx context.Context, env *cmdenv.Env, api *client.Client) {
	all, err := access.Activations(ctx, api)
	if err != nil {
		env.Say("cannot check for join tokens that should be replaced: " + err.Error())
		return
	}

	usable := 0
	for _, a := range all {
		if access.Usable(a) {
			usable++
		}
	}
	if usable == 0 {
		return
	}

	env.WarningLines([]fleet.Warning{{
		Message: fmt.Sprintf("%s will still trust the earlier voters after this change", display.Count(usable, "join token")),
		Remedy:  "create new tokens afterwards, and revoke the old ones; see fleet activation ls",
	}})
}
