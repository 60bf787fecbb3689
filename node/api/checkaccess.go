package api

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// checkAccess explains whether an operation is permitted, using the same rules as Apply. A name
// stands for a person with all of their logins and leases; without one, only the caller's key counts.
func checkAccess(ctx context.Context, c *call, store *state.Store, req *fleet.CheckAccessRequest) (*fleet.CheckAccessResult, error) {
	// A person who signs in through an identity provider is not found while they have no login.
	o, err := c.principalToCheck(req.Operator)
	absent := fleet.KindOf(err) == fleet.NotFound && store.EndsInProvider(req.Operator)
	if err != nil && !absent {
		return nil, err
	}

	r, err := c.requestToCheck(ctx, store, req)
	if err != nil {
		return nil, err
	}
	if absent {
		return checkAbsentPerson(store, req.Operator, r)
	}

	result := c.decide(o, r)
	if result.Allowed || req.Operator == "" {
		return result, nil
	}

	for _, other := range c.otherKeys(store, o) {
		through := c.decide(other, r)
		if !through.Allowed {
			continue
		}

		key := "another login"
		if other.Login == nil {
			key = "their lease " + string(other.Name)
			through.Lease = other.Name
		}
		until := time.Unix(0, other.Until).UTC().Format(time.RFC3339)
		through.Reason = fmt.Sprintf("with %s, until %s: %s", key, until, through.Reason)
		return through, nil
	}
	return result, nil
}

// principalToCheck returns the operator or lease that a request asks about.
func (c *call) principalToCheck(name string) (*fleet.Operator, error) {
	o, err := c.scope.Overseen(name, c.cfg.Now().UnixNano())
	if err != nil && !c.scope.All && name == "me" {
		// Clients then retry for the caller, so do not record a denial.
		return nil, fleet.Errorf(fleet.NotFound, "operator %q not found", name)
	}
	return o, err
}

// checkable reports whether CheckAccess accepts an operation name.
func checkable(operation string) bool {
	if authz.IsUser(operation) || operation == policy.All {
		return false
	}
	return authz.Grantable(operation) || operation == entry.DefineOperation+fleet.ProviderType
}

// requestToCheck translates a CheckAccess request into the request that the policy decides.
func (c *call) requestToCheck(ctx context.Context, store *state.Store, req *fleet.CheckAccessRequest) (policy.Request, error) {
	if !checkable(req.Operation) {
		return policy.Request{}, fleet.Errorf(fleet.Invalid, "unknown operation %.64q", req.Operation).
			WithHint("list them with: fleet operator add --help")
	}

	r := policy.Request{
		Operation:  req.Operation,
		Account:    req.Account,
		Name:       req.Name,
		Parameters: req.Parameters,
		Partial:    true,
	}
	if req.Tunnel != "" {
		r.Tunnels = []string{policy.CanonicalTunnel(req.Tunnel)}
	}
	if req.Document != "" {
		r.Document, r.SHA256 = documentDigest(store, req.Document)
	}
	if req.Host != "" {
		host, err := c.hostToCheck(ctx, req.Host, req.Operation)
		if err != nil {
			return policy.Request{}, err
		}
		r.Host = host
	}
	if r.Operation == policy.Read {
		r.Operation = readOf(req)
	}
	return r, nil
}

// decide checks a request for one key.
func (c *call) decide(o *fleet.Operator, r policy.Request) *fleet.CheckAccessResult {
	temporary := o.Parent != "" || o.Until != 0
	switch {
	case o.Over(c.cfg.Now().UnixNano()):
		return &fleet.CheckAccessResult{Reason: "the permissions of " + string(o.Name) + " have expired"}
	case o.Parent != "" && policy.DeniedToLeases(r.Operation, o.Login != nil):
		return &fleet.CheckAccessResult{Reason: "a lease cannot change operators, roles or other leases"}
	case r.Operation == entry.DefineOperation+fleet.ProviderType && temporary:
		return &fleet.CheckAccessResult{Reason: "only the key of an operator without an expiry can change identity providers"}
	}

	d := policy.Of(o).Decide(r)
	return &fleet.CheckAccessResult{Allowed: d.Allowed, Reason: d.Reason, Role: d.Role, Rule: d.Rule}
}

// readOf returns the specific read operation to check when a request asks about Read.
func readOf(req *fleet.CheckAccessRequest) string {
	switch {
	case req.Name != "":
		return policy.ReadParameters
	case req.Host != "" && req.Document != "":
		return policy.ReadCommands
	case req.Host != "":
		return policy.ReadHosts
	case req.Document != "":
		return policy.ReadDocuments
	}
	return policy.ReadFleet
}

// documentDigest returns the name and digest of the document version that reference selects.
// If the version does not exist, it returns the all-zero digest, which no rule pins. An empty
// string would match every pinned digest.
func documentDigest(store *state.Store, reference string) (name, digest string) {
	name, selector := fleet.CutSelector(reference)
	if content, _, ok := document.Builtin(reference); ok && definition.BuiltIn(name) {
		return name, fleet.Sum(content).String()
	}
	if v, err := store.FindVersion(entry.DocumentType, name, selector); err == nil {
		return name, v.Content.String()
	}
	return name, fleet.Digest{}.String()
}

// hostToCheck finds one host by name or ID. To a caller who cannot read all hosts, one
// that is hidden and one that does not exist both appear as a host without labels.
func (c *call) hostToCheck(ctx context.Context, name, operation string) (*policy.Host, error) {
	s := c.scope
	nodes, err := s.Enrolled().Lookup([]string{name})
	if err != nil && s.SeesAllHosts() {
		return nil, err
	}

	switch len(nodes) {
	case 0:
		return &policy.Host{Name: name}, nil
	case 1:
		host := s.Store.Host(nodes[0].ID)
		if operation != policy.SendCommand && operation != policy.StartSession {
			return host, nil
		}

		// The leader treats eligible hosts as voters for these two operations.
		eligible, err := c.cfg.Control.Eligible(ctx)
		host.Voter = host.Voter || slices.Contains(eligible, nodes[0].ID)
		return host, err
	}
	return nil, fleet.Errorf(fleet.Invalid, "%d hosts are named %s", len(nodes), name).WithHint("use the host's ID")
}
