package accessapi

// This file answers questions such as "may alice run commands on db1?".
//
// One person can hold several keys with different permissions. A lease is a key with temporary
// permissions, which depends on its Parent. A login is a lease from single sign-on, named
// USER@PROVIDER. Permanent operators, leases and logins are all represented as a fleet.Operator.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/scope"
	"fleet/node/document"
	"fleet/node/feature/review"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// CheckAccess explains whether an operation is permitted. If the caller marks the check as an actual
// attempt, a negative result is returned as a denial.
func (h *Handlers) CheckAccess(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.CheckAccessRequest) (*fleet.CheckAccessResult, error) {
	result, err := h.explainAccess(ctx, c, store, req)
	if err != nil {
		return nil, err
	}
	isAttempt := req.Operator == "" && c.Header.Get(client.AttemptHeader) != ""
	if result.Allowed || !isAttempt {
		return result, nil
	}

	// The audit record names the attempted operation instead of CheckAccess.
	documentName, _ := fleet.CutSelector(req.Document)
	c.Action = req.Operation
	c.SetTarget(documentName)
	return nil, policy.Denied("operator %q may not %s: %s", c.Caller.Operator, req.Operation, result.Reason)
}

// explainAccess explains whether an operation is permitted, by the rules that apply when it is
// committed. If req.Operator is set, any login or lease of that person can permit the operation.
// Otherwise the question is about the key with which the caller has connected.
func (h *Handlers) explainAccess(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.CheckAccessRequest) (*fleet.CheckAccessResult, error) {
	// A person who signs in through an identity provider is not found while they have no login.
	// That is not an error, because the provider's groups can still give an answer.
	o, err := h.principalToCheck(c.Scope, req.Operator)
	notLoggedIn := fleet.KindOf(err) == fleet.NotFound && store.EndsInProvider(req.Operator)
	if err != nil && !notLoggedIn {
		return nil, err
	}

	r, err := h.requestToCheck(ctx, c.Scope, store, req)
	if err != nil {
		return nil, err
	}
	if notLoggedIn {
		return checkAbsentPerson(store, req.Operator, r)
	}

	result := h.decide(o, r)
	if result.Allowed || req.Operator == "" {
		return result, nil
	}
	if allowed := h.allowedByOtherKey(c.Scope, store, o, r); allowed != nil {
		return allowed, nil
	}
	return result, nil
}

// allowedByOtherKey returns the result for the first of o's other logins and leases that permits
// a request, or nil if none does.
func (h *Handlers) allowedByOtherKey(sc *scope.Scope, store *state.Store, o *fleet.Operator, r policy.Request) *fleet.CheckAccessResult {
	for _, other := range h.otherKeys(sc, store, o) {
		through := h.decide(other, r)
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
		return through
	}
	return nil
}

// principalToCheck returns the operator or lease that a request asks about.
func (h *Handlers) principalToCheck(sc *scope.Scope, name string) (*fleet.Operator, error) {
	o, err := sc.Overseen(name, h.FleetTime().UnixNano())
	if err != nil && !sc.All && name == "me" {
		// Clients first try "me" as an operator's name, and ask about the caller if it is not found.
		// A denial would add a needless record to the audit trail.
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
func (h *Handlers) requestToCheck(ctx context.Context, sc *scope.Scope, store *state.Store,
	req *fleet.CheckAccessRequest) (policy.Request, error) {
	if !checkable(req.Operation) {
		return policy.Request{}, fleet.Errorf(fleet.Invalid, "unknown operation %.64q", req.Operation).
			WithHint("list them with: fleet operator add --help")
	}

	r := policy.Request{
		Operation:  req.Operation,
		Account:    req.Account,
		Name:       req.Name,
		Parameters: req.Parameters,
		Partial:    true, // ignore the limits on whatever the question leaves out
	}
	if req.Tunnel != "" {
		r.Tunnels = []string{policy.CanonicalTunnel(req.Tunnel)}
	}
	if req.Document != "" {
		r.Document, r.SHA256 = documentDigest(store, req.Document)
	}
	if req.Host != "" {
		host, err := h.hostToCheck(ctx, sc, req.Host, req.Operation)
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
func (h *Handlers) decide(o *fleet.Operator, r policy.Request) *fleet.CheckAccessResult {
	isLease := o.Parent != ""
	isLogin := o.Login != nil
	temporary := isLease || o.Until != 0
	switch {
	case o.Over(h.FleetTime().UnixNano()):
		return &fleet.CheckAccessResult{Reason: "the permissions of " + string(o.Name) + " have expired"}
	case isLease && policy.DeniedToLeases(r.Operation, isLogin):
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
func (h *Handlers) hostToCheck(ctx context.Context, sc *scope.Scope, name, operation string) (*policy.Host, error) {
	nodes, err := sc.Enrolled().Lookup([]string{name})
	if err != nil && sc.SeesAllHosts() {
		return nil, err
	}

	switch len(nodes) {
	case 0:
		return &policy.Host{Name: name}, nil
	case 1:
		host := sc.Store.Host(nodes[0].ID)
		if operation != policy.SendCommand && operation != policy.StartSession {
			return host, nil
		}

		// An eligible host stores the Raft log but does not vote. For commands and sessions, the
		// leader applies the same rules to it as to a voter.
		eligible, err := h.StateWriter.Eligible(ctx)
		host.Voter = host.Voter || slices.Contains(eligible, nodes[0].ID)
		return host, err
	}
	return nil, fleet.Errorf(fleet.Invalid, "%d hosts are named %s", len(nodes), name).WithHint("use the host's ID")
}

// otherKeys returns the working logins and leases through which a person or service account can
// act besides o, if the caller may read them.
func (h *Handlers) otherKeys(sc *scope.Scope, store *state.Store, o *fleet.Operator) (all []*fleet.Operator) {
	for _, l := range store.Leases() {
		// A lease normally belongs to its parent. But the parent of a login can be the web console
		// that issued it for someone else, so a login counts only if it is the same person's.
		var theirs bool
		if l.Login != nil {
			theirs = store.Holds(o, l.Key.ID())
		} else {
			theirs = store.IsParent(o, l)
		}
		if !theirs || !sc.SeesLease(l) {
			continue
		}

		holder, err := store.Principal(l.Name, l.Key.ID())
		if err == nil && !holder.Over(h.FleetTime().UnixNano()) {
			all = append(all, holder)
		}
	}
	return all
}

// checkAbsentPerson answers for someone who is not logged in. Only their provider knows their
// groups, so the answer is unknown unless no group allows the request.
func checkAbsentPerson(store *state.Store, name string, r policy.Request) (*fleet.CheckAccessResult, error) {
	provider := name[strings.LastIndex(name, "@")+1:]
	var groups []string
	for _, g := range review.Groups(store.View) {
		if g.Provider != provider {
			continue
		}
		group := strings.TrimSuffix(g.Name, "@"+provider)
		may := policy.Of(g.Member)
		if may.Allows(r) {
			groups = append(groups, group)
		} else if may.Requestable(r) != "" {
			groups = append(groups, group+" (after an approval)")
		}
	}
	if len(groups) == 0 {
		reason := fmt.Sprintf("%s is not logged in, and no group of provider %s allows it", name, provider)
		return &fleet.CheckAccessResult{Reason: reason}, nil
	}

	lastGroups := ""
	if leases := store.LeasesNamed(fleet.OperatorName(name)); len(leases) > 0 {
		if login := leases[len(leases)-1].Login; login != nil {
			lastGroups = "; their last login had the groups " + strings.Join(login.Groups, ", ")
		}
	}
	return nil, fleet.Errorf(fleet.NotFound, "unknown: %s is not logged in, and can do this after logging in as a member of %s%s",
		name, strings.Join(groups, " or "), lastGroups).
		WithHint("look up their groups at provider %s", provider)
}
