package console

// Join tokens, and the hosts that have joined with one.

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/joinscript"
	"fleet/node/ssm"
)

var activationRoutes = []Route{
	read("activations.list", listActivations),
	read("activations.hosts", listJoinedHosts),
	action("activations.create", createActivation),
	action("activations.revoke", revokeActivation),
}

type activationList struct {
	Activations []ssm.Activation // the usable ones, newest first
	Total       int
}

func listActivations(ctx context.Context, c *caller, _ none) (activationList, error) {
	all, err := access.Activations(ctx, c.api)
	all = slices.DeleteFunc(all, func(a ssm.Activation) bool { return !access.Usable(a) })
	slices.SortFunc(all, func(a, b ssm.Activation) int { return cmp.Compare(b.CreatedDate, a.CreatedDate) })
	return activationList{first(all, maxDefinitions), len(all)}, err
}

type activationForm struct {
	Name, Description, Lifetime string
	Labels                      []string // KEY=VALUE
	Limit                       int
}

type joinToken struct {
	ID    fleet.ActivationID
	Token string

	Until    fleet.Instant
	EndsWith string // the creator's access, if that cuts the token's lifetime short

	Script        string   // installs fleet and joins
	Platforms     []string // on which Script can install fleet
	ScriptProblem string   // why Script is empty
}

func createActivation(ctx context.Context, c *caller, f activationForm) (t joinToken, err error) {
	o := access.ActivationOptions{Limit: f.Limit, Name: strings.TrimSpace(f.Name), Description: strings.TrimSpace(f.Description)}
	o.Lifetime, err = operator.ParseDuration(f.Lifetime)
	if err != nil {
		return t, err
	}
	o.Labels, err = access.ParseLabels(f.Labels)
	if err != nil {
		return t, err
	}
	if f.Limit < 1 || f.Limit > 1000 {
		return t, operator.Usagef("the number of hosts must be 1 to 1000")
	}

	made, err := access.CreateActivation(ctx, c.api, o)
	if err != nil {
		return t, err
	}
	t = joinToken{ID: made.Token.Activation, Token: made.Token.Encode(), Until: made.Until}

	// A logout from the console keeps the login for the token's sake, so only its expiry matters.
	const tolerance = time.Minute
	if made.Until.Nanos() < c.api.Time().Add(o.Lifetime-tolerance).UnixNano() {
		t.EndsWith = made.EndsWith
	}

	binaries, err := joinscript.ChooseBinaries(ctx, c.api, nil)
	if err != nil {
		t.ScriptProblem = err.Error()
		return t, nil // the token still works on a host that has the binary
	}
	t.Platforms = binaries.Platforms()
	t.Script, err = joinscript.Render(made.Token, c.api.Time().Add(o.Lifetime), binaries)
	return t, err
}

type activationRef struct{ ID fleet.ActivationID }

func listJoinedHosts(ctx context.Context, c *caller, req activationRef) (joined []fleet.NodeView, _ error) {
	all, err := c.allHosts(ctx)
	for _, n := range all {
		if n.ActivationId == req.ID {
			joined = append(joined, n)
		}
	}
	return joined, err
}

func revokeActivation(ctx context.Context, c *caller, req activationRef) (none, error) {
	return none{}, access.RevokeActivation(ctx, c.api, string(req.ID))
}
