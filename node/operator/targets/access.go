package targets

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// Access predicts what the voters will allow a caller who has only roles, so that plans
// and prompts list the right hosts. It enforces nothing. A nil Access allows everything.
type Access struct {
	operator fleet.OperatorName
	may      *policy.Permissions
	roles    []fleet.HeldRole
	accounts []string               // accounts named in the roles
	personal *fleet.PersonalAccount // nil before its first use
	labels   []map[string]string    // label selector of each rule
	voter    func(fleet.NodeID) bool
	eligible []fleet.NodeID // hosts that follow the replicated log, but do not vote
}

// AccessOf returns the caller's access, or nil if roles do not limit it.
func AccessOf(ctx context.Context, api *client.Client) (*Access, error) {
	return accessWith(ctx, api, "")
}

// accessWith is like AccessOf, but treats the named role, if any, as already approved.
func accessWith(ctx context.Context, api *client.Client, approved string) (*Access, error) {
	if !api.Limited() {
		return nil, nil
	}

	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(who.Roles, func(r fleet.HeldRole) bool { return r.Name == approved }); i >= 0 {
		who.Roles[i].Approvers = nil // a role without approvers applies at once
	} else if approved != "" {
		return nil, fleet.Errorf(fleet.Denied, "operator %q does not hold role %s", who.Operator, approved).
			WithHint("list your roles with: fleet whoami")
	}

	var trust fleet.GetTrustResult
	if err := ops.GetTrust.Call(ctx, api, fleet.GetTrustRequest{}, &trust); err != nil {
		return nil, err
	}
	a := &Access{
		operator: who.Operator,
		may:      policy.Of(&fleet.Operator{Name: who.Operator, May: who.May, Held: who.Roles}),
		roles:    who.Roles,
		voter:    api.Trust().HasVoter,
		eligible: trust.Eligible,
		personal: who.Account,
	}

	for _, role := range who.Roles {
		for _, rule := range role.Rules {
			a.accounts = append(a.accounts, rule.Accounts...)
			a.labels = append(a.labels, rule.Labels)
			for _, word := range rule.Operations {
				// An operation can name an account too, as in StartSession:deploy.
				if _, account, ok := strings.Cut(word, ":"); ok {
					a.accounts = append(a.accounts, account)
				}
			}
		}
	}
	slices.Sort(a.accounts)
	a.accounts = slices.Compact(a.accounts)
	return a, nil
}

// ReadsAll reports whether nothing is hidden from the caller.
func (a *Access) ReadsAll() bool { return a == nil || a.may.Has(policy.ReadFleet) }

// ReadsHosts reports whether the caller may list hosts.
func (a *Access) ReadsHosts() bool { return a.ReadsAll() || a.may.Has(policy.ReadHosts) }

// HidesHosts reports whether the fleet may have hosts that the caller cannot read.
func (a *Access) HidesHosts() bool { return a != nil && !a.may.Unlimited(policy.ReadHosts) }

// HidesAssociations reports whether the fleet may have associations that the caller cannot read.
func (a *Access) HidesAssociations() bool {
	return !a.ReadsAll() && !a.may.Unlimited("Define"+fleet.AssociationType) && !a.may.Unlimited(policy.SignalExecution)
}

// Extent completes a sentence about hosts with "within the roles of ..." and what those allow.
// Call it only if HidesHosts is true.
func (a *Access) Extent(operation string) string {
	verb := operation + " on"
	if operation == policy.ReadHosts {
		verb = "reading"
	}

	// A rule that selects hosts by label leaves out voters, unless it opts in. To detect such a rule,
	// test an imaginary host with the rule's labels, once as an ordinary host and once as a voter.
	covers := a.may.Hosts(policy.Request{Operation: operation, Partial: true})
	excludesVoters := func(labels map[string]string) bool {
		return covers(policy.Host{Labels: labels}) && !covers(policy.Host{Labels: labels, Voter: true})
	}

	extent := a.may.Extent(operation)
	if extent == "" {
		return fmt.Sprintf("within the roles of operator %q, which do not allow %s any host", a.operator, verb)
	}
	if slices.ContainsFunc(a.labels, excludesVoters) {
		extent += " (label rules exclude voters by default)"
	}
	return fmt.Sprintf("within the roles of operator %q, which allow %s %s", a.operator, verb, extent)
}

// host describes a host for a request. For commands, an eligible host counts as a voter.
func (a *Access) host(r policy.Request, n fleet.NodeView) *policy.Host {
	isCommand := r.Account != ""
	countsAsVoter := isCommand && slices.Contains(a.eligible, n.InstanceId)
	return &policy.Host{
		Name:   cmp.Or(n.Name, string(n.InstanceId)),
		Labels: n.Labels,
		Voter:  a.voter(n.InstanceId) || countsAsVoter,
	}
}

// Check returns the denial of a request on a host. If n is nil, it returns one only if no host
// could allow the request. If only the account is wrong, the hint names those that are allowed.
func (a *Access) Check(r policy.Request, n *fleet.NodeView) error {
	if a == nil {
		return nil
	}

	if n == nil {
		r.Partial = true
	} else {
		r.Host = a.host(r, *n)
	}
	if r.Operation == policy.ReadHosts && !a.may.Has(r.Operation) {
		return policy.Denied("operator %q may not read hosts: their roles cover none", a.operator)
	}

	err := a.may.Check(r)
	if err == nil || r.Account == "" {
		return err
	}

	allowed := a.allowedAccounts(r)
	if len(allowed) == 0 {
		return err
	}

	denied := fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "%s", err).Because(fleet.CauseOf(err))
	if r.Operation == policy.StartSession {
		return denied.WithHint("use %s@HOST", strings.Join(allowed, "@HOST or "))
	}
	return denied.WithHint("use --user %s", strings.Join(allowed, " or --user "))
}

// allowedAccounts returns the accounts in the caller's roles with which r would be allowed.
func (a *Access) allowedAccounts(r policy.Request) (allowed []string) {
	for _, account := range a.accounts {
		r.Account = account
		mayTunnel := r.Operation == policy.StartSession && len(a.may.Tunnels(r)) > 0
		if a.may.Allows(r) || mayTunnel {
			allowed = append(allowed, account)
		}
	}
	return allowed
}

// require is like Check, but for an actual attempt: it reports a denial to a voter, which
// confirms and records it. The record names n, and the hosts in asked.
func (a *Access) require(ctx context.Context, api *client.Client, r policy.Request, n *fleet.NodeView, asked client.AttemptedHosts) error {
	err := a.Check(r, n)
	if err == nil {
		return nil
	}

	req := fleet.CheckAccessRequest{
		Operation:  r.Operation,
		Document:   r.Document,
		Parameters: r.Parameters,
		Account:    r.Account,
		Name:       r.Name,
	}
	if r.Operation == policy.ReadHosts {
		req.Operation = policy.Read
	}
	if r.SHA256 != "" {
		// The voter must deny the request too, or it records nothing. A bare name would select the
		// default version, which a rule may allow. NAME:DIGEST matches no version.
		req.Document += ":" + r.SHA256
	}
	if n != nil {
		req.Host = string(n.InstanceId)
	}
	_ = api.ReportAttemptOn(ctx, req, asked) // ignore the voter's denial, because the local error has a better hint
	return err
}

type onSkipKey struct{}

// OnSkip returns a context in which Restrict calls f if it removes hosts that the caller asked for by
// label, pattern or saved target. A selection of all hosts asks only for those that the roles allow.
func OnSkip(ctx context.Context, f func()) context.Context {
	return context.WithValue(ctx, onSkipKey{}, f)
}

func reportSkip(ctx context.Context) {
	if onSkip, ok := ctx.Value(onSkipKey{}).(func()); ok {
		onSkip()
	}
}

// Restrict removes the hosts on which the caller's roles do not allow a request, and adds
// a note about them. It returns a denial if one of them was named, or if none is left.
func (s *Selection) Restrict(ctx context.Context, api *client.Client, r policy.Request) (err error) {
	if s.access == nil {
		s.access, err = AccessOf(ctx, api)
		if err != nil {
			return err
		}
		if s.access == nil {
			return nil // roles do not limit the caller
		}
	}

	a := s.access
	if err := a.require(ctx, api, r, nil, client.AttemptedHosts{Sets: Names(s.Nodes)}); err != nil {
		return err
	}
	s.operation = r.Operation

	var kept, skipped []fleet.NodeView
	for _, n := range s.Nodes {
		on := r
		on.Host = a.host(r, n)
		switch {
		case a.may.Allows(on):
			kept = append(kept, n)
		case s.explicit[n.InstanceId]: // the user named this host, so fail instead of skipping it
			return a.require(ctx, api, r, &n, client.AttemptedHosts{})
		default:
			skipped = append(skipped, n)
		}
	}

	if len(skipped) == 0 {
		return nil
	}
	if len(kept) == 0 {
		return a.require(ctx, api, r, &skipped[0], client.AttemptedHosts{Sets: Names(skipped)})
	}

	s.Nodes = kept
	s.Notes = append(s.Notes, fmt.Sprintf("skipping %s on which your roles do not allow this: %.200s",
		operator.Count(len(skipped), "host"), nodeset.Fold(Names(skipped))))
	if !s.anyHost {
		reportSkip(ctx)
	}

	// The voters also skip disallowed hosts when they evaluate labels, but reject the whole
	// command if one of those is an eligible non-voter. In that case, list the hosts by ID
	// instead.
	if slices.ContainsFunc(skipped, func(n fleet.NodeView) bool { return slices.Contains(a.eligible, n.InstanceId) }) {
		keepAll := func(fleet.NodeView) bool { return true }
		return s.Keep(keepAll) // Keep switches the selection to a list of IDs
	}
	return nil
}

// IsMissing reports whether a lookup by name found no host. To a caller who cannot read
// all hosts, the voters answer that with a denial.
func IsMissing(err error) bool {
	return fleet.KindOf(err) == fleet.NotFound || fleet.KindOf(err) == fleet.Denied
}
