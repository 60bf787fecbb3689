package loopback

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/url"
	"path/filepath"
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
	started, err := devfleet.Start(t.Context(), devfleet.Options{Dir: filepath.Join(t.TempDir(), "f"), Nodes: 3, Quorum: 3, Logger: slog.New(slog.DiscardHandler)})
	testcheck.NoError(t, err)
	t.Cleanup(func() { testcheck.NoError(t, started.Stop(context.Background())) })
	f := &loginFleet{Fleet: started, t: t, idp: oidctest.Start(t)}
	f.admin, err = client.Open(t.Context(), f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	t.Cleanup(f.admin.Close)
	p := f.idp.Provider()
	p.Groups = []fleet.GroupRoles{{Group: "ops", Roles: []string{"viewer"}}}
	content, err := sso.Encode(p)
	testcheck.NoError(t, err)
	_, err = definitions.Put(t.Context(), f.admin, fleet.ProviderType, []client.Change{definitions.NewVersion("corp", content, nil)}, nil)
	testcheck.NoError(t, err)
	return f
}

func alice(changes map[string]any) map[string]any {
	claims := map[string]any{"preferred_username": "alice", "groups": []string{"ops"}}
	for name, value := range changes {
		claims[name] = value
	}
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

func (f *loginFleet) connect(key identity.PrivateKey) error {
	cred := f.Credential()
	cred.Operator, cred.Key = "alice@corp", key
	api, err := client.Open(f.t.Context(), cred, client.Options{})
	if err == nil {
		api.Close()
	}
	return err
}

// askOthers acts as one voter and asks each of the others to sign a login. They must fail with
// an error that contains want, or sign if want is empty.
func (f *loginFleet) askOthers(req rpc.LoginRequest, want string) {
	f.t.Helper()
	thief := sim.Inspect(f.Nodes()[0]).Voter()
	stolen, others := thief.Member.RPC, thief.OtherVoters()
	if len(others) != 2 {
		f.t.Fatalf("the other voters are %v", others)
	}
	for _, voter := range others {
		_, err := rpc.MethodLogin.Call(f.t.Context(), stolen, rpc.QuorumHost(voter), &req)
		if want == "" {
			testcheck.NoError(f.t, err)
		} else {
			testcheck.Error(f.t, err, fleet.KindOf(err), want)
		}
	}
}

// TestLogins runs in real time, so it must not be parallel: the simulations in this package
// never wait, and would delay its network I/O until its timeouts expire.
func TestLogins(t *testing.T) {
	testcheck.Long(t)
	f := newLoginFleet(t)
	run := func(name string, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) { f.t = t; test(t) })
	}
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
		if testcheck.NoError(t, err); result.Name != "alice@corp" || result.Denied != "" || len(result.Warnings) > 0 {
			t.Errorf("%+v", result)
		}
		testcheck.Error(t, f.connect(a.Key()), fleet.Unauthenticated, `the login of "alice@corp" has ended`)
	})
	run("one voter cannot use a token that it has seen", func(t *testing.T) {
		own, thief := identity.KeyFromSeed([32]byte{1}).Public(), identity.KeyFromSeed([32]byte{2}).Public()
		request := func(key fleet.PublicKey, claims map[string]any) rpc.LoginRequest {
			if claims["nonce"] == nil {
				claims["nonce"] = sso.Nonce(f.admin.Fleet(), "corp", key, 60)
			}
			return rpc.LoginRequest{Provider: "corp", Key: key, Seconds: 60, Stamp: time.Now().UnixNano(), IDToken: f.idp.Token(claims)}
		}
		seen := request(own, alice(nil))
		f.askOthers(seen, "")
		other, longer, later := seen, seen, seen
		other.Key, longer.Seconds, later.Stamp = thief, 0, time.Now().Add(time.Hour).UnixNano()
		f.askOthers(other, "nonce")
		f.askOthers(longer, "nonce")
		f.askOthers(later, "its clock differs")
		for want, claims := range bad {
			f.askOthers(request(own, alice(claims)), want)
		}

		a, redirect := f.authorize(alice(nil))
		_, err := a.Finish(t.Context(), f.admin.Guest(), redirect, false)
		testcheck.NoError(t, err)
		f.askOthers(request(a.Key().Public(), alice(nil)), "already used")
	})
	run("keys work while the provider is down", func(t *testing.T) {
		a, err := f.login(alice(nil))
		testcheck.NoError(t, err)
		f.idp.SetDown(true)
		_, err = a.URL(t.Context(), f.admin.Guest())
		testcheck.Error(t, err, fleet.Unavailable, f.idp.URL)
		testcheck.NoError(t, f.connect(a.Key()))
		_, err = definitions.Remove(t.Context(), f.admin, fleet.ProviderType, []string{"corp"})
		testcheck.NoError(t, err)
	})
}
