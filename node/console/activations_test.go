package console

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/access"
	"fleet/node/operator/logins"
)

// A person asks for a token for 30 days. It says that it ends with their login, which a logout must
// therefore keep. Once they are revoked, it is no longer listed.
func (c *team) testJoinToken(t *testing.T) {
	rules := &fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{"CreateActivation"}}}}
	_, err := access.PutRole(t.Context(), c.admin, "adder", rules)
	testcheck.NoError(t, err)
	c.corp.Groups = append(slices.Clip(c.corp.Groups), fleet.GroupRoles{Group: "adders", Roles: []string{"adder"}})
	c.putProvider(t, "corp", c.corp)
	session, colleague := c.logIn(t, "tina", "adders"), c.logIn(t, "tom", "adders")
	tina := c.logins.find(session).person

	token := succeed[joinToken](t, c, session, "activations.create", fields{"Limit": 1, "Lifetime": "30d"})

	if want := fleet.InstantOf(tina.until.UnixNano()); token.Until != want || token.EndsWith == "" {
		t.Errorf("the token ends at %v with %q, want the end of the login, %v", token.Until, token.EndsWith, want)
	}
	if ended, err := logins.EndIfUnused(t.Context(), tina.user.live, tina.user.login.allKeys()); ended || err != nil {
		t.Fatalf("a logout ends the login: %t, %v; want it kept for the token", ended, err)
	}
	if got := succeed[activationList](t, c, colleague, "activations.list", none{}); got.Total != 1 {
		t.Errorf("the usable tokens are %+v, want Tina's", got)
	}

	testcheck.NoError(t, access.RevokeLease(t.Context(), c.admin, "tina@corp", func(string) {}))

	if got := succeed[activationList](t, c, colleague, "activations.list", none{}); got.Total != 0 {
		t.Errorf("after the revocation, the usable tokens are %+v, want none", got)
	}
}
