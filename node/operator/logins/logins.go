// Package logins logs a person in through an identity provider, for the CLI and the shared
// console. The result is a lease for a key that never leaves the caller.
package logins

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"net/url"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/spec/sso"
)

// Choose returns the named provider, or the only one if name is empty.
func Choose(offers []fleet.ProviderOffer, name string) (*fleet.ProviderOffer, error) {
	var names []string
	for _, o := range offers {
		names = append(names, o.Name)
	}

	switch i := slices.Index(names, name); {
	case i >= 0:
		return &offers[i], nil
	case len(offers) == 0:
		return nil, fleet.Errorf(fleet.NotFound, "the fleet has no identity provider").
			WithHint("an administrator can add one with: fleet sso put")
	case name != "":
		return nil, fleet.Errorf(fleet.NotFound, "identity provider %.80q not found", name).
			WithHint("available: %s", strings.Join(names, ", "))
	case len(offers) > 1:
		return nil, operator.Usagef("the fleet has several identity providers").
			WithHint("choose one with --provider: %s", strings.Join(names, ", "))
	}
	return &offers[0], nil
}

// An Attempt is one OIDC login. The key, the state and the PKCE verifier are derived from
// Secret, so a server that can recompute Secret does not need to store attempts.
type Attempt struct {
	Provider       string
	Issuer         string // from the ProviderOffer
	RedirectURL    string
	Seconds        int64    // 0 is the provider's lifetime
	Reauthenticate bool     // the provider must ask who the user is, even if it has a session
	Secret         [32]byte `json:"-"`
}

func (a *Attempt) derive(purpose string) [32]byte {
	return sha256.Sum256(append(a.Secret[:], purpose...))
}

func encode(sum [32]byte) string { return base64.RawURLEncoding.EncodeToString(sum[:]) }

// Key returns the key of the lease.
func (a *Attempt) Key() identity.PrivateKey { return identity.KeyFromSeed(a.derive("key")) }

// State returns the value that the provider's redirect must repeat.
func (a *Attempt) State() string { return encode(a.derive("state")) }

// verifier returns the PKCE code verifier.
func (a *Attempt) verifier() string { return encode(a.derive("verifier")) }

// URL returns the provider's login page.
func (a *Attempt) URL(ctx context.Context, g *client.Guest) (string, error) {
	offers, err := g.Providers(ctx, a.Provider)
	if err != nil {
		return "", err
	}
	offer, err := Choose(offers, a.Provider)
	if err != nil {
		return "", err
	}
	u, err := url.Parse(offer.AuthURL)
	if err != nil || u.Scheme != "https" {
		return "", fleet.Errorf(fleet.Invalid, "identity provider %s has no https login page", a.Provider)
	}

	query := u.Query()
	query.Set("response_type", "code")
	query.Set("client_id", offer.ClientID)
	query.Set("redirect_uri", a.RedirectURL)
	query.Set("scope", strings.Join(offer.Scopes, " "))
	query.Set("state", a.State())
	query.Set("nonce", sso.Nonce(g.Fleet(), a.Provider, a.Key().Public(), a.Seconds))
	query.Set("code_challenge", encode(sha256.Sum256([]byte(a.verifier()))))
	query.Set("code_challenge_method", "S256")
	if a.Reauthenticate {
		query.Set("prompt", "login")
	}
	u.RawQuery = strings.ReplaceAll(query.Encode(), "+", "%20")
	return u.String(), nil
}

// Finish logs in with the query of the provider's redirect. A test issues no lease.
func (a *Attempt) Finish(ctx context.Context, g *client.Guest, redirect url.Values, test bool) (*fleet.FinishLoginResult, error) {
	switch {
	case redirect.Get("state") != a.State():
		return nil, fleet.Errorf(fleet.Invalid, "the provider's answer belongs to another login").
			WithHint("start again, and use the newest link")
	case redirect.Has("iss") && redirect.Get("iss") != a.Issuer:
		return nil, fleet.Errorf(fleet.Unauthenticated, "the answer is from %.200q, not from %s", redirect.Get("iss"), a.Issuer)
	case redirect.Get("code") == "":
		reason := cmp.Or(redirect.Get("error"), "no code") + ": " + redirect.Get("error_description")
		err := fleet.Errorf(fleet.Unauthenticated, "the provider refused the login: %.300q", strings.TrimSuffix(reason, ": "))
		if redirect.Get("error") == "invalid_scope" { // Keycloak advertises scopes that the client lacks
			err = err.WithHint("an administrator must assign the scopes to the client at the provider, or choose others with --scope in: fleet sso put")
		}
		return nil, err
	}

	key := a.Key().Public()
	return g.FinishLogin(ctx, &fleet.FinishLoginRequest{
		Provider:    a.Provider,
		PublicKey:   key[:],
		Seconds:     a.Seconds,
		Code:        redirect.Get("code"),
		Verifier:    a.verifier(),
		RedirectURL: a.RedirectURL,
		Test:        test,
	})
}
