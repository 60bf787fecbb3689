package associations

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/bind"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
)

// Matching returns the hosts that a resolved association selects, as far as the caller can read them.
func Matching(ctx context.Context, api *client.Client, a *fleet.Association) []fleet.NodeView {
	nodes, _ := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true}) // best effort: the result is advisory
	return windows.Matching(nodes, association.Rollout(a))
}

// Warnings reports settings of an association that are valid but unlikely to work as intended.
func Warnings(ctx context.Context, api *client.Client, a *fleet.Association) (warnings []fleet.Warning) {
	if strings.Contains(a.Script, "{{ssm") {
		warnings = append(warnings, fleet.Warning{Message: "a script does not resolve {{ssm:NAME}}", Remedy: "use a document instead: fleet document put --help"})
	}
	if a.ScheduleTimezone == "" && strings.HasPrefix(strings.ToLower(a.Schedule), "cron") {
		warnings = append(warnings, fleet.Warning{Message: "the schedule has no time zone, so it is in UTC", Remedy: "set one with --timezone, or ScheduleTimezone in a file"})
	}
	return append(warnings, secretWarnings(ctx, api, a)...)
}

// secretWarnings names the secrets that some hosts have no grant for. It returns nothing if
// the caller cannot read enough to know.
func secretWarnings(ctx context.Context, api *client.Client, a *fleet.Association) (warnings []fleet.Warning) {
	secrets := secretsOf(ctx, api, a)
	if len(secrets) == 0 || api.Limited() {
		return nil
	}
	_, grants, err := params.Grants(ctx, api, time.Now())
	if err != nil {
		return nil
	}
	hosts := Matching(ctx, api, a)
	for _, secret := range secrets {
		denied := slices.DeleteFunc(slices.Clone(hosts), func(n fleet.NodeView) bool {
			return slices.ContainsFunc(grants, func(g params.Access) bool {
				return g.Grant.GrantStatus != fleet.GrantDormant && fleet.Covers(g.Grant.Name, secret) && g.Reader.Is(n.Labels)
			})
		})
		if len(denied) > 0 {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("no grant gives the secret %s to %s", secret, nodeset.Fold(targets.Names(denied))),
				Remedy:  fmt.Sprintf("add one with: fleet param grant put %s --label KEY=VALUE", secret),
			})
		}
	}
	return warnings
}

func secretsOf(ctx context.Context, api *client.Client, a *fleet.Association) []string {
	if a.Document == "" {
		return nil
	}
	req := &ssm.SendCommandRequest{Parameters: map[string][]string{}}
	for name, values := range a.Parameters {
		req.Parameters[name] = slices.Clone(values)
	}
	d, err := bind.Document(definitions.Store(ctx, api), a.Document, req)
	if err != nil {
		return nil
	}
	names, _ := document.SecretsOf(d, req.Parameters) // the leader already validated the parameters
	return names
}
