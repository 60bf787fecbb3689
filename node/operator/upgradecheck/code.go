package upgradecheck

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/spec/policy"
)

// checkCodeParameters lists the roles that allow any command through a parameter of a document. New
// roles get such a parameter only by name.
func checkCodeParameters(ctx context.Context, api *client.Client, r *Report) error {
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.RoleType, Contents: true})
	if err != nil {
		return err
	}

	pinner := access.NewPinner(definitions.Store(ctx, api))
	for _, d := range stored.Definitions {
		role, err := policy.Parse(d.Name, d.Bytes())
		if err != nil {
			r.addGap("role "+d.Name, err.Error(), "")
			continue
		}
		for _, rule := range role.Rules {
			r.addCodeParameters(pinner, d.Name, &rule)
		}
	}
	return nil
}

func (r *Report) addCodeParameters(pinner *access.Pinner, role string, rule *fleet.AccessRule) {
	for _, d := range rule.Documents {
		names, err := pinner.CodeParameters(rule, &d)
		if err != nil {
			r.addGap("role "+role, err.Error(), "")
		}

		parameters := strings.Join(names, ", ")
		unsafe := Stop{
			Type:   "role",
			Name:   role,
			Reason: fmt.Sprintf("it allows any command through %s of %s", parameters, d.Name),
			Remedy: fmt.Sprintf("unless you intend that, remove or restrict %s in the output of: fleet role show %[2]s -o yaml; "+
				"then store it with: fleet role put %[2]s -f FILE", parameters, role),
		}
		if len(names) > 0 && !slices.Contains(r.Unsafe, unsafe) {
			r.Unsafe = append(r.Unsafe, unsafe)
		}
	}
}
