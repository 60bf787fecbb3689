package recordings

import (
	"errors"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

func TestLostAccess(t *testing.T) {
	const revoked, expired = fleet.SessionRevoked, fleet.SessionExpired
	session := []fleet.AccessRule{{Operations: []string{policy.StartSession}}}
	shell, strict := []fleet.HeldRole{{Rules: session}}, []fleet.HeldRole{{Rules: session, RoleTerms: fleet.RoleTerms{KillAtExpiry: true}}}
	web := []fleet.HeldRole{{Name: "web", Rules: []fleet.AccessRule{{Operations: []string{policy.StartSession}, Labels: map[string]string{"role": "web"}}}}}
	outdated := fleet.Errorf(fleet.Unauthenticated, "suspended").Because(fleet.LeaseOutdated)
	for _, c := range []struct {
		o       *fleet.Operator
		problem error
		reason  string
		cause   fleet.Cause
	}{
		{&fleet.Operator{May: []string{"*"}}, nil, "", ""},
		{nil, errors.New("was revoked"), "was revoked", revoked},
		{&fleet.Operator{Held: web}, nil, "role web allows it only on hosts with role=web", revoked},
		{&fleet.Operator{Held: web}, outdated, "role web allows it only on hosts with role=web", revoked},
		{&fleet.Operator{Held: strict}, outdated, "suspended", expired},
		{&fleet.Operator{Held: shell}, errLoggedOut, "they logged out", expired},
		{&fleet.Operator{Held: strict}, errLoggedOut, "they logged out", revoked},
		{&fleet.Operator{Name: "ci", Parent: "kim", Until: 1, Held: shell}, nil, "lease ci expired at 1970-01-01T00:00:00Z", expired},
		{&fleet.Operator{Name: "ci", Parent: "kim", Until: 1, Held: strict}, nil, "lease ci expired at 1970-01-01T00:00:00Z", revoked},
		{
			&fleet.Operator{Name: "ci", Parent: "kim", Until: 1, EndsWithParent: true, Held: shell}, nil,
			"the permissions of operator kim, who issued lease ci, expired at 1970-01-01T00:00:00Z", expired,
		},
	} {
		need := policy.Request{Operation: policy.StartSession, Host: &policy.Host{}, Account: "root"}
		if reason, cause := accessLossReason(c.o, c.problem, need, 2); reason != c.reason || cause != c.cause {
			t.Errorf("got %q, %s; want %q, %s", reason, cause, c.reason, c.cause)
		}
	}
}

// If they differed, voters would allow a session for tunnels, and the host would reject it.
func TestTunnelsParameter(t *testing.T) {
	if document.Tunnels != policy.TunnelsParameter {
		t.Errorf("hosts read %s, and voters %s", document.Tunnels, policy.TunnelsParameter)
	}
}
