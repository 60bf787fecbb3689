package recordings

// Whether an open session may go on.
//
// A host regularly asks a voter whether the operator of a session still has access. If not, the
// cause in the error tells the host how to end the session:
//
//   - fleet.SessionRevoked kills all of its processes. The operator was revoked, or their roles no
//     longer allow the session.
//   - fleet.SessionExpired only hangs up, so programs such as tmux survive. The roles still allow
//     the session, but the access has ended, as at a logout. A policy can ask for a kill instead.
//
// An operator has either a permanent key or a lease. A lease is temporary access, from a single
// sign-on login or from an approved request for a role.

import (
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// SessionTerms returns how long a session's operator keeps their access. Once they have lost it,
// the error satisfies either IsRevoked or IsExpired.
func SessionTerms(v state.View, c *fleet.Command, now int64) (*rpc.RecordResponse, error) {
	var parameters map[string][]string
	if err := wire.Unmarshal(c.Parameters, &parameters); err != nil {
		return nil, err
	}
	session := sessionAccess{
		signer:  signerOf(v, c),
		account: c.AccountName(),
		grant:   c.Personal,
		need: policy.Request{
			Operation: policy.StartSession,
			Host:      v.Host(c.Targets[0]),
			Account:   policy.Account(c.RunAs),
			Tunnels:   parameters[policy.TunnelsParameter],
		},
	}
	return session.terms(v, now)
}

// heldTerms is like SessionTerms, for the processes and groups of a personal account on a host.
func heldTerms(v state.View, host fleet.NodeID, held *rpc.HeldAccess, now int64) (*rpc.RecordResponse, error) {
	session := sessionAccess{
		signer:  held.Signer,
		account: held.Grant.Account.Name,
		grant:   &held.Grant,
		need:    policy.Request{Operation: policy.StartSession, Host: v.Host(host), Account: policy.Account(fleet.Personal)},
	}
	terms, err := session.terms(v, now)

	// Replacing a voter suspends leases whose holders have lost nothing. An inconclusive answer makes
	// the host warn them, and leaves them time to log in again before their jobs are killed.
	if _, problem := session.operator(v, now); IsExpired(err) && fleet.LeaseOutdated.In(problem) {
		return nil, fleet.Errorf(fleet.Unavailable, "%v", problem)
	}
	return terms, err
}

// sessionAccess is the access on which a session depends.
type sessionAccess struct {
	signer  rpc.Signer
	need    policy.Request
	account string              // its name on the host
	grant   *fleet.AccountGrant // nil unless the account is personal
}

func (s sessionAccess) terms(v state.View, now int64) (*rpc.RecordResponse, error) {
	operator, problem := s.operator(v, now)
	reason, cause := accessLossReason(operator, problem, s.need, now)
	if cause != fleet.SessionRevoked && s.grant != nil {
		if group := policy.Of(operator).MissingGroup(*s.need.Host, s.grant.Groups); group != "" {
			reason = "their roles no longer give the group " + group
			cause = fleet.SessionRevoked
		}
	}
	if cause != "" {
		return nil, fleet.Errorf(fleet.Denied, "operator %q may no longer open sessions as %s: %s", s.signer.Name, s.account, reason).Because(cause)
	}

	terms := &rpc.RecordResponse{Personal: s.grant}
	if s.grant != nil {
		terms.Signer = s.currentSigner(v, operator, now)
	}
	if operator.Until != 0 {
		terms.Left = time.Duration(operator.Until - now)
		terms.Kill = policy.KillsAtExpiry(operator)
		terms.Login = operator.Login != nil
	}
	return terms, nil
}

// currentSigner returns the signer by which a host asks about this access next time. Expired logins
// are deleted after a while, so one is replaced by its sponsor, the later login that continues it.
func (s sessionAccess) currentSigner(v state.View, sponsor *fleet.Operator, now int64) *rpc.Signer {
	if lease := v.Lease(s.signer.Key); lease != nil && lease.Login != nil && lease.End() <= now {
		return &rpc.Signer{Name: sponsor.Name, Key: sponsor.Keys[0].ID()}
	}
	return &s.signer
}

// operator returns the operator of a session, and why their key no longer works, if so. It
// can return both, because the operator's roles then decide how the session ends.
func (s sessionAccess) operator(v state.View, now int64) (operator *fleet.Operator, problem error) {
	operator, problem = v.SponsorOf(s.signer.Name, s.signer.Key, now)
	lease := v.Lease(s.signer.Key)
	loggedOut := lease != nil && lease.Login != nil && lease.Revoked != 0
	isOperator := func(f *state.FormerOperator) bool { return f.Name == s.signer.Name }

	switch {
	case fleet.LeaseOutdated.In(problem) && lease != nil:
		// The lease is suspended although its holder lost nothing, and SponsorOf returned no operator.
		// Build one from the current roles, which decide between a hangup and a kill.
		operator = v.WithRules(lease.Holder(), state.Present)
		if lease.Login == nil {
			// The lease is from an access request, so its role has already been approved.
			operator = policy.Unlock(operator, lease.Roles[0])
		}
	case problem != nil && slices.ContainsFunc(v.FormerOperators(), isOperator):
		problem = errors.New("the operator was removed")
	case problem == nil && loggedOut: // SponsorOf treats a logout as an expiry, without an error
		problem = errLoggedOut
	}
	return operator, problem
}

var errLoggedOut = errors.New("they logged out")

// errUnknownSession hangs up a session that nobody could list or revoke, such as one that started
// after the backup from which the fleet was restored.
func errUnknownSession() error {
	const text = "the voters have no record of this session; the fleet may have been restored from a backup"
	return fleet.Errorf(fleet.NotFound, text).Because(fleet.SessionExpired)
}

// signerOf returns who signed a command. Without a signed request, its key is one that nobody has.
func signerOf(v state.View, c *fleet.Command) rpc.Signer {
	if r := v.Request(entry.KindSendCommand, string(c.ID)); r != nil {
		if p, err := identity.ParseProof(r.Proof); err == nil {
			return rpc.Signer{Name: p.Operator, Key: p.Key}
		}
	}
	return rpc.Signer{Name: c.Operator}
}

// accessLossReason returns why a session's operator is no longer authorized, or no cause if they still
// are. o is nil if they were revoked, and problem is why their key no longer works.
func accessLossReason(o *fleet.Operator, problem error, need policy.Request, now int64) (string, fleet.Cause) {
	if o == nil {
		return problem.Error(), fleet.SessionRevoked
	}

	// If the roles still allow the session, the end of access only hangs it up. A policy can ask for
	// a kill at expiry, which does not apply to a lease that is merely outdated.
	causeAtEnd := fleet.SessionExpired
	if policy.KillsAtExpiry(o) && !fleet.LeaseOutdated.In(problem) {
		causeAtEnd = fleet.SessionRevoked
	}

	decision := policy.Of(o).Decide(need)
	switch {
	case !decision.Allowed:
		return decision.Reason, fleet.SessionRevoked
	case problem != nil:
		return problem.Error(), causeAtEnd
	case o.Over(now):
		return o.Expiry(), causeAtEnd
	}
	return "", ""
}

// IsRevoked reports whether err is a voter's answer that a session must be killed, because its
// operator has lost the permission for it.
func IsRevoked(err error) bool {
	return fleet.KindOf(err) == fleet.Denied && fleet.SessionRevoked.In(err)
}

// IsExpired reports whether err is a voter's answer that a session must be hung up, because its
// operator's access has ended without a revocation.
func IsExpired(err error) bool { return fleet.SessionExpired.In(err) }
