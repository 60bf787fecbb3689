package logincmd

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/approvals"
	"fleet/node/operator/credentials"
	"fleet/node/trust/ops"
)

// This file implements "fleet whoami", which asks the fleet for the caller's name and permissions.

// WhoamiCommand returns "fleet whoami".
func WhoamiCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "whoami", Category: cmdenv.CategoryMe, Usage: "show your operator name and permissions",
		Description: `Query the fleet, which confirms that it accepts your key. Each rule of your roles is
shown on one line. For a lease, parent is the operator who issued it. After single
sign-on, provider and subject identify you.

Example:
  fleet whoami` + cmdenv.RequestExits,
		Flags: cmdenv.ReadFlags(),
	}, cmdenv.NoArgs, cmdenv.Connected(whoami))
}

func whoami(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(c.Context, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return err
	}
	which, err := env.Choose(c)
	if err != nil {
		return err
	}

	table := func(w io.Writer) { writeIdentity(env, w, &who, which) }
	return env.Print(c, cmdenv.Result{Value: who, Names: []string{string(who.Operator)}, Table: table})
}

// writeIdentity describes the caller, their permissions, and the credential with which they connected.
func writeIdentity(env *cmdenv.Env, w io.Writer, who *fleet.GetCallerIdentityResult, which credentials.Choice) {
	pairs := []string{"operator", string(who.Operator), "key", who.KeyId, "fleet", who.FleetName + "  " + string(who.FleetId)}
	if len(who.Roles) == 0 || len(who.May) > 0 {
		pairs = append(pairs, "may", formatPermissions(who.May))
	}
	for _, role := range who.Roles {
		for i := range role.Rules {
			pairs = append(pairs, "role", role.Name+": "+accessterms.RuleSummary(&role.Rules[i]))
		}
		if role.Approvers != nil {
			pairs = append(pairs, "role", role.Name+": requires the approval of "+approvals.Who(role.Approvers))
		}
	}

	if a := who.Account; a != nil {
		pairs = append(pairs, "account", fmt.Sprintf("%s (UID %d)", a.Name, a.UID))
	}
	pairs = append(pairs, accessterms.OriginRows(who.Parent, who.Login)...)
	pairs = append(pairs,
		"since", display.Date(who.Created),
		"until", display.Date(who.Until),
		"credential", env.Tilde(which.Path),
		"used", which.Reason)
	display.WriteProperties(w, pairs...)
}
