package access

// This file reads and stores roles, and finds who holds them and which hosts they cover. A role is a list
// of rules, each of which permits some operations. Roles that are not built in are stored on the voters,
// the servers that hold the fleet's state.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// Role is a stored or built-in role. Its JSON is a valid role file.
type Role struct {
	Name    string `json:"Name"`
	Version uint32 `json:"Version,omitempty"`
	BuiltIn bool   `json:"BuiltIn,omitempty"`
	fleet.AccessRole
}

// DecodeRole returns the role in a version that was read with its content.
func DecodeRole(v *fleet.DefinitionView) (*Role, error) {
	role := &Role{Name: v.Name, Version: v.Version}
	if err := wire.StrictJSON(v.Bytes(), &role.AccessRole); err != nil {
		return nil, fmt.Errorf("read role %s: %w", v.Name, err)
	}
	return role, nil
}

func builtInRole(name string) (*Role, error) {
	// Encode and decode the role to get a deep copy.
	content := policy.Encode(policy.BuiltIn(name))
	role, err := DecodeRole(&fleet.DefinitionView{Name: name, Content: string(content)})
	if err != nil {
		return nil, err
	}
	role.BuiltIn = true
	return role, nil
}

// Roles returns the built-in roles, followed by the stored ones that the caller can read.
func Roles(ctx context.Context, api *client.Client) ([]*Role, error) {
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.RoleType, Contents: true})
	if err != nil {
		return nil, err
	}

	readable, err := definitions.Readable(ctx, fleet.RoleType, stored.Definitions)
	if err != nil {
		return nil, err
	}

	var roles []*Role
	for _, name := range policy.BuiltInNames() {
		role, err := builtInRole(name)
		if err != nil {
			return nil, err
		}
		roles = append(roles, role)
	}
	for i := range readable {
		role, err := DecodeRole(&readable[i])
		if err != nil {
			return nil, err
		}
		roles = append(roles, role)
	}
	return roles, nil
}

// RoleNames returns the names of the roles that Roles lists, and of the unreadable ones.
func RoleNames(ctx context.Context, api *client.Client) ([]string, error) {
	stored, err := definitions.List(ctx, api, fleet.RoleType)
	if err != nil {
		return nil, err
	}
	return slices.Concat(policy.BuiltInNames(), definitions.Names(stored)), nil
}

// FindRole returns the role NAME or NAME:VERSION.
func FindRole(ctx context.Context, api *client.Client, reference string) (*Role, error) {
	if name := strings.ToLower(reference); policy.BuiltIn(name) != nil {
		return builtInRole(name)
	}

	v, err := definitions.Find(ctx, api, fleet.RoleType, reference)
	if err != nil {
		return nil, err
	}
	return DecodeRole(v)
}

// ReadRole reads a role file and checks everything that does not need the fleet.
func ReadRole(name string, content []byte) (*fleet.AccessRole, error) {
	role, err := folder.ParseRole(content)
	if err != nil {
		return nil, err
	}
	return role, NormalizeRole(name, role)
}

// PutRole stores a role, unless it is unchanged. Its documents must already be pinned to digests.
func PutRole(ctx context.Context, api *client.Client, name string, role *fleet.AccessRole) (none definitions.PutResult, _ error) {
	content := policy.Encode(role)
	if _, err := policy.Parse(name, content); err != nil {
		return none, err
	}
	if err := CheckLinkTargets(role); err != nil {
		return none, err
	}

	changes := []client.Change{definitions.NewVersion(name, content, nil)}
	done, err := definitions.Put(ctx, api, fleet.RoleType, changes, nil)
	if err != nil {
		return none, err
	}
	return done[0], nil
}

// May reports whether the caller has a permission, for a name if one is given.
func May(ctx context.Context, api *client.Client, operation, name string) (bool, error) {
	var answer fleet.CheckAccessResult
	err := ops.CheckAccess.Call(ctx, api, fleet.CheckAccessRequest{Operation: operation, Name: name}, &answer)
	return answer.Allowed, err
}

// Require is May, but returns the denial. It adds nothing to the audit trail.
func Require(ctx context.Context, api *client.Client, operation, name string) error {
	var answer fleet.CheckAccessResult
	err := ops.CheckAccess.Call(ctx, api, fleet.CheckAccessRequest{Operation: operation, Name: name}, &answer)
	if err == nil && !answer.Allowed {
		return fleet.Errorf(fleet.Denied, "you may not change %s: %s", name, answer.Reason)
	}
	return err
}

// RoleHolders returns the operators, active leases and provider groups that the caller can see, by role.
func RoleHolders(ctx context.Context, api *client.Client) (map[string][]string, error) {
	all, err := Operators(ctx, api)
	if err != nil {
		return nil, err
	}
	leases, err := Leases(ctx, api, fleet.DescribeLeasesRequest{})
	if err != nil {
		return nil, err
	}

	holders := map[string][]string{}
	for _, o := range all.Operators {
		for _, role := range o.Roles {
			holders[role] = append(holders[role], string(o.Name))
		}
	}
	for _, l := range leases {
		name := string(l.Name) + " (lease)"
		for _, role := range l.Roles {
			if !slices.Contains(holders[role], name) { // a person can have several logins
				holders[role] = append(holders[role], name)
			}
		}
	}
	for name, p := range providers(ctx, api) {
		for _, g := range p.Groups {
			for _, role := range g.Roles {
				holders[role] = append(holders[role], g.Group+"@"+name+" (group)")
			}
		}
	}
	return holders, nil
}

// ActsOnHosts reports whether a rule covers hosts. Read with only Paths does not.
func ActsOnHosts(r *fleet.AccessRule) bool {
	return policy.OfRules([]fleet.AccessRule{*r}).Has(policy.ReadHosts)
}

func hasScope(r *fleet.AccessRule, scope policy.Scope) bool {
	return slices.ContainsFunc(r.Operations, func(word string) bool { return policy.ScopeOf(word) == scope })
}

// Reach is the hosts that a rule's labels select, among those that the caller can see.
type Reach struct {
	Hosts          int
	ExcludedVoters []string // voters that match the labels but are excluded because the rule does not set Voters
}

// Reaches returns the hosts that each rule selects.
func Reaches(ctx context.Context, api *client.Client, rules []fleet.AccessRule) ([]Reach, error) {
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return nil, err
	}

	return operator.Map(rules, func(r fleet.AccessRule) Reach { return reachOfRule(r, nodes) }), nil
}

func reachOfRule(r fleet.AccessRule, nodes []fleet.NodeView) (reach Reach) {
	selector := fleet.Reader{Labels: r.Labels}
	excludesVoters := len(r.Labels) > 0 && !r.Voters // a rule without labels covers every host
	for i := range nodes {
		n := &nodes[i]
		if !selector.Is(n.Labels) {
			continue
		}
		if excludesVoters && n.Role == fleet.RoleNameVoter {
			reach.ExcludedVoters = append(reach.ExcludedVoters, n.Name)
		} else {
			reach.Hosts++
		}
	}
	return reach
}
