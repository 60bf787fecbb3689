// Package oidc is a voter's side of the OpenID Connect code flow.
//
// Anonymous callers read its errors, so they never quote a token, a code, a secret or a response
// body. A provider that is unreachable or misconfigured gives fleet.Unavailable, and a bad code or
// token fleet.Unauthenticated.
package oidc

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/system/outbound"
)

// MaxToken is the size limit of an ID token or an access token, in bytes.
const MaxToken = 48 << 10

// Tokens are what a provider returns for a code. They must not be logged or stored.
type Tokens struct {
	ID     string
	Access string // set only if the ID token lacks a claim that userinfo must supply
}

// Provider is a provider whose discovery document was just read. It is used for one login, so
// new signing keys work at once, and withdrawn ones stop working at once.
type Provider struct {
	AuthURL string
	Scopes  []string // to request, including openid

	config    *fleet.IdentityProvider
	discovery discovery
	web       *http.Client
}

type discovery struct {
	Issuer      string   `json:"issuer"`
	AuthURL     string   `json:"authorization_endpoint"`
	TokenURL    string   `json:"token_endpoint"`
	KeysURL     string   `json:"jwks_uri"`
	UserinfoURL string   `json:"userinfo_endpoint"`
	Scopes      []string `json:"scopes_supported"`
	AuthMethods []string `json:"token_endpoint_auth_methods_supported"`
}

// Discover reads the discovery document of an OIDC provider.
func Discover(ctx context.Context, config *fleet.IdentityProvider) (*Provider, error) {
	if config.OIDC == nil {
		return nil, fleet.Errorf(fleet.Invalid, "the provider does not use OIDC")
	}
	issuer := config.OIDC.Issuer
	if !isHTTPS(issuer) {
		return nil, errProviderFailure("the issuer is not an https URL")
	}
	web, err := outbound.Route{CA: config.CA, Proxy: config.OIDC.Proxy}.HTTPClient()
	if err != nil {
		return nil, errProviderFailure("%v", err)
	}

	p := &Provider{config: config, web: web}
	address := strings.TrimSuffix(issuer, "/") + "/.well-known/openid-configuration"
	err = p.fetch(ctx, request{what: "discovery document", url: address}, &p.discovery)
	if err == nil {
		err = p.discovery.check(issuer)
	}
	if err != nil {
		p.Close()
		return nil, err
	}

	p.AuthURL = p.discovery.AuthURL
	p.Scopes = scopes(config.OIDC.Scopes, p.discovery.Scopes)
	return p, nil
}

// Close closes the connections to the provider.
func (p *Provider) Close() { p.web.CloseIdleConnections() }

func (d *discovery) check(issuer string) error {
	switch {
	case d.Issuer == issuer:
	case d.Issuer == "":
		return errProviderFailure("the discovery document of %s names no issuer", issuer)
	case strings.TrimSuffix(d.Issuer, "/") == strings.TrimSuffix(issuer, "/"):
		return errProviderFailure("the provider's issuer is %q, which differs from %q by a trailing slash", d.Issuer, issuer).
			WithHint("set the issuer exactly as the provider spells it")
	case strings.Contains(d.Issuer, "{tenantid}"):
		return errProviderFailure("%s is shared by all tenants of Entra ID", issuer).WithHint("put the ID of your tenant into the issuer")
	default:
		return errProviderFailure("the provider's issuer is %.200q, not %q", d.Issuer, issuer).
			WithHint("set the issuer exactly as the provider spells it, or correct the provider's public URL")
	}

	endpoints := []struct{ name, url string }{
		{"authorization_endpoint", d.AuthURL},
		{"token_endpoint", d.TokenURL},
		{"jwks_uri", d.KeysURL},
		{"userinfo_endpoint", cmp.Or(d.UserinfoURL, issuer)}, // optional
	}
	for _, e := range endpoints {
		if e.url == "" {
			return errProviderFailure("the discovery document of %s has no %s", issuer, e.name)
		}
		if !isHTTPS(e.url) {
			return errProviderFailure("the provider's %s is not a valid https URL", e.name).
				WithHint("if it is behind a reverse proxy, correct its public URL")
		}
	}
	return nil
}

func isHTTPS(text string) bool {
	const maxURL = 2048
	if len(text) > maxURL || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return false
	}
	u, err := url.Parse(text)
	return err == nil && u.Scheme == "https" && u.Hostname() != "" && u.User == nil
}

// defaultScopes omits the scopes that a provider does not list, because some reject unknown ones.
func defaultScopes(supported []string) (wanted []string) {
	if len(supported) == 0 {
		return []string{"profile", "email"} // unlike "groups", these are in the standard
	}
	for _, scope := range []string{"profile", "email", "groups"} {
		if slices.Contains(supported, scope) {
			wanted = append(wanted, scope)
		}
	}
	return wanted
}

// scopes returns "openid" followed by the configured or default scopes, each once.
func scopes(configured, supported []string) []string {
	wanted := configured
	if len(wanted) == 0 {
		wanted = defaultScopes(supported)
	}

	all := []string{"openid"}
	for _, s := range wanted {
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all
}

// Exchange redeems an authorization code. secret is empty for a public client.
func (p *Provider) Exchange(ctx context.Context, login *fleet.FinishLoginRequest, secret string) (Tokens, error) {
	answer, err := p.redeem(ctx, login, strings.TrimSpace(secret)) // a secret from a file ends in a newline
	if err != nil {
		return Tokens{}, err
	}
	if answer.ID == "" {
		return Tokens{}, errRejected("the provider returned no ID token").WithHint("allow the scope openid for client %s", p.config.OIDC.ClientID)
	}
	signed, err := parseToken("ID token", answer.ID)
	if err != nil {
		return Tokens{}, err
	}

	// Reading unverified claims is safe here: they only decide whether the access token is passed
	// to the other voters.
	tokens := Tokens{ID: answer.ID}
	if p.needsUserinfo(parseClaims(signed.UnsafePayloadWithoutVerification())) {
		tokens.Access = answer.Access
	}
	if err := checkSize("access token", tokens.Access); err != nil {
		return Tokens{}, err
	}
	return tokens, nil
}

type tokenResponse struct {
	ID     string `json:"id_token"`
	Access string `json:"access_token"`
}

// redeem calls the token endpoint. It sends a secret in the header, and in the form if the provider
// rejects that. Discovery does not show which method a client is registered for, or that a provider
// (LemonLDAP::NG) does not percent-decode the header.
func (p *Provider) redeem(ctx context.Context, login *fleet.FinishLoginRequest, secret string) (answer tokenResponse, err error) {
	id := p.config.OIDC.ClientID
	basic := base64.StdEncoding.EncodeToString([]byte(url.QueryEscape(id) + ":" + url.QueryEscape(secret)))
	r := request{
		what: "token endpoint",
		url:  p.discovery.TokenURL,
		form: url.Values{
			"grant_type":    {"authorization_code"},
			"code":          {login.Code},
			"code_verifier": {login.Verifier},
			"redirect_uri":  {login.RedirectURL},
		},
		// Redact the secret first, so that a crafted code cannot split it and defeat redaction.
		private: []string{secret, url.QueryEscape(secret), basic, login.Code, login.Verifier},
	}

	if secret == "" { // a public client sends only its ID, in the form
		r.form.Set("client_id", id)
		err = p.fetch(ctx, r, &answer)
		return answer, err
	}

	inHeader := p.discovery.supportsAuth("client_secret_basic")
	inForm := p.discovery.supportsAuth("client_secret_post")
	if !inHeader && !inForm {
		return answer, errProviderFailure("the provider supports neither client_secret_basic nor client_secret_post").
			WithHint("register a public client, and remove the client secret")
	}

	if inHeader {
		withHeader := r
		withHeader.authorization = "Basic " + basic
		err = p.fetch(ctx, withHeader, &answer)
		tryForm := inForm && errors.As(err, new(clientRejected))
		if !tryForm {
			return answer, err
		}
	}

	r.form.Set("client_id", id)
	r.form.Set("client_secret", secret)
	err = p.fetch(ctx, r, &answer)
	if inHeader && fleet.KindOf(err) == fleet.Unauthenticated { // the first request may have used up the code
		err = errProviderFailure("%v, after it rejected client_secret_basic", err).
			WithHint("log in again; if that fails, check the client ID and the client secret")
	}
	return answer, err
}

// supportsAuth reports whether the token endpoint may accept a method of client authentication.
// If the provider lists none, all are tried.
func (d *discovery) supportsAuth(method string) bool {
	return len(d.AuthMethods) == 0 || slices.Contains(d.AuthMethods, method)
}

// errProviderFailure returns the error for a provider that is unreachable or misconfigured.
func errProviderFailure(format string, args ...any) *fleet.Error {
	return fleet.Errorf(fleet.Unavailable, format, args...)
}

// errRejected returns the error for a bad code or token.
func errRejected(format string, args ...any) *fleet.Error {
	return fleet.Errorf(fleet.Unauthenticated, format, args...)
}
