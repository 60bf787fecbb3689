package loopback

import (
	"crypto/rand"
	"maps"
	"net/url"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/feature/oidc/oidctest"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/operator/logins"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/sso"
)

// loginFleet has three voters and the OIDC provider corp, whose group ops has the role viewer.
type loginFleet struct {
	*devfleet.Fleet
	t     *testing.T
	idp   *oidctest.Server
	admin *client.Client
}

func newLoginFleet(t *testing.T) *loginFleet {
	started := startFleet(t, devfleet.Options{Nodes: 3, Quorum: 3})
	f := &loginFleet{Fleet: started, t: t, idp: oidctest.Start(t), admin: openAdmin(t, started)}

	p := f.idp.Provider()
	p.Groups = []fleet.GroupRoles{{Group: "ops", Roles: []string{"viewer"}}}
	content, err := sso.Encode(p)
	testcheck.NoError(t, err)
	_, err = definitions.Put(t.Context(), f.admin, fleet.ProviderType, []client.Change{definitions.NewVersion("corp", content, nil)}, nil)
	testcheck.NoError(t, err)
	return f
}

// alice returns the claims of a member of ops, with some changes.
func alice(changes map[string]any) map[string]any {
	claims := map[string]any{"preferred_username": "alice", "groups": []string{"ops"}}
	maps.Copy(claims, changes)
	return claims
}

// authorize starts a login, and returns the attempt and the query parameters of the provider's
// redirect.
func (f *loginFleet) authorize(claims map[string]any) (*logins.Attempt, url.Values) {
	a := &logins.Attempt{Provider: "corp", Issuer: f.idp.URL, RedirectURL: sso.DefaultRedirectURL, Secret: fleet.Sum([]byte(rand.Text()))}
	page, err := a.URL(f.t.Context(), f.admin.Guest())
	testcheck.NoError(f.t, err)
	return a, f.idp.Authorize(page, claims)
}

func (f *loginFleet) login(claims map[string]any) (*logins.Attempt, error) {
	a, redirect := f.authorize(claims)
	_, err := a.Finish(f.t.Context(), f.admin.Guest(), redirect, false)
	return a, err
}

// connect tries to use the API with the key of a login by alice.
func (f *loginFleet) connect(key identity.PrivateKey) error {
	cred := f.Credential()
	cred.Operator, cred.Key = "alice@corp", key
	api, err := client.Open(f.t.Context(), cred, client.Options{})
	if err == nil {
		api.Close()
	}
	return err
}

// request returns a request to sign a login of one minute. Its token is made for that key and
// duration, unless the claims have a nonce.
func (f *loginFleet) request(key fleet.PublicKey, claims map[string]any) rpc.LoginRequest {
	const seconds = 60
	if claims["nonce"] == nil {
		claims["nonce"] = sso.Nonce(f.admin.Fleet(), "corp", key, seconds)
	}
	return rpc.LoginRequest{Provider: "corp", Key: key, Seconds: seconds, Stamp: time.Now().UnixNano(), IDToken: f.idp.Token(claims)}
}

// askOthers acts as one voter, asks each of the others to sign a login, and returns their errors.
func (f *loginFleet) askOthers(req rpc.LoginRequest) (errs []error) {
	f.t.Helper()
	thief := sim.Inspect(f.Nodes()[0]).Voter()
	stolen, others := thief.Member.RPC, thief.OtherVoters()
	if len(others) != 2 {
		f.t.Fatalf("the other voters are %v, want 2", others)
	}

	for _, voter := range others {
		_, err := rpc.MethodLogin.Call(f.t.Context(), stolen, rpc.QuorumHost(voter), &req)
		errs = append(errs, err)
	}
	return errs
}

// checkOthersRefuse requires that each of the other voters refuses to sign a login.
func (f *loginFleet) checkOthersRefuse(req rpc.LoginRequest, kind fleet.Kind, part string) {
	f.t.Helper()
	for _, err := range f.askOthers(req) {
		testcheck.Error(f.t, err, kind, part)
	}
}

// A person gets a key from a login only with a fresh token that was issued for that login. Each voter
// checks the token itself. The subtests share a fleet, and the last one removes its provider.
func TestLogins(t *testing.T) {
	testcheck.Long(t)
	f := newLoginFleet(t)
	run := func(name string, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			f.t = t
			test(t)
		})
	}

	// Claims that make a token invalid, by a word in the error.
	bad := map[string]map[string]any{
		"expired":  {"exp": time.Now().Add(-time.Hour).Unix(), "iat": time.Now().Add(-2 * time.Hour).Unix()},
		"issued":   {"iat": time.Now().Add(-time.Hour).Unix()},
		"audience": {"aud": "another-client"},
		"nonce":    {"nonce": "of another login"},
	}

	run("bad tokens give no lease", func(t *testing.T) {
		for want, claims := range bad {
			a, err := f.login(alice(claims))
			testcheck.Error(t, err, fleet.Unauthenticated, want)
			testcheck.Error(t, f.connect(a.Key()), fleet.Unauthenticated, `the login of "alice@corp" has ended`)
		}

		_, err := f.login(alice(map[string]any{"groups": []string{"sales"}}))
		testcheck.Error(t, err, fleet.Denied, "in no group that has a role")
	})

	run("a code works once", func(t *testing.T) {
		a, redirect := f.authorize(alice(nil))
		_, err := a.Finish(t.Context(), f.admin.Guest(), redirect, false)
		testcheck.NoError(t, err)
		testcheck.NoError(t, f.connect(a.Key()))

		_, err = a.Finish(t.Context(), f.admin.Guest(), redirect, false)
		testcheck.Error(t, err, fleet.Unauthenticated, "invalid_grant")
	})

	run("a test issues nothing", func(t *testing.T) {
		a, redirect := f.authorize(alice(nil))
		result, err := a.Finish(t.Context(), f.admin.Guest(), redirect, true)
		testcheck.NoError(t, err)

		if result.Name != "alice@corp" || result.Denied != "" || len(result.Warnings) > 0 {
			t.Errorf("the test login returned %+v, want alice@corp without a denial or warning", result)
		}
		testcheck.Error(t, f.connect(a.Key()), fleet.Unauthenticated, `the login of "alice@corp" has ended`)
	})

	run("one voter cannot use a token that it has seen", func(t *testing.T) {
		own, thief := identity.KeyFromSeed([32]byte{1}).Public(), identity.KeyFromSeed([32]byte{2}).Public()
		seen := f.request(own, alice(nil))
		for _, err := range f.askOthers(seen) {
			testcheck.NoError(t, err)
		}

		// The token's nonce binds the key and the duration, and the others have clocks of their own.
		otherKey, longer, later := seen, seen, seen
		otherKey.Key = thief
		longer.Seconds = 0 // the longest that the provider allows
		later.Stamp = time.Now().Add(time.Hour).UnixNano()
		f.checkOthersRefuse(otherKey, fleet.Unauthenticated, "nonce")
		f.checkOthersRefuse(longer, fleet.Unauthenticated, "nonce")
		f.checkOthersRefuse(later, fleet.Expired, "its clock differs")

		for want, claims := range bad {
			f.checkOthersRefuse(f.request(own, alice(claims)), fleet.Unauthenticated, want)
		}

		// A key that has a lease gets no second one.
		a, redirect := f.authorize(alice(nil))
		_, err := a.Finish(t.Context(), f.admin.Guest(), redirect, false)
		testcheck.NoError(t, err)
		f.checkOthersRefuse(f.request(a.Key().Public(), alice(nil)), fleet.Conflict, "already used")
	})

	run("keys work while the provider is down", func(t *testing.T) {
		a, err := f.login(alice(nil))
		testcheck.NoError(t, err)

		f.idp.SetDown(true)

		// No new login can start, but the earlier one and the administrator's key still work.
		_, err = a.URL(t.Context(), f.admin.Guest())
		testcheck.Error(t, err, fleet.Unavailable, f.idp.URL)
		testcheck.NoError(t, f.connect(a.Key()))
		_, err = definitions.Remove(t.Context(), f.admin, fleet.ProviderType, []string{"corp"})
		testcheck.NoError(t, err)
	})
}
