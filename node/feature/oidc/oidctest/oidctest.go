// Package oidctest is an OpenID Connect provider for tests, which can alter its tokens.
package oidctest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"fleet/node/fleet"
)

const (
	// ClientID is the only client.
	ClientID = "fleet"

	// Userinfo is the key, among a login's claims, of a map[string]any with the claims that only
	// userinfo serves.
	Userinfo = "(userinfo)"
)

// The paths of the endpoints.
const (
	DiscoveryPath = "/.well-known/openid-configuration"
	TokenPath     = "/token"
	KeysPath      = "/keys"
	UserinfoPath  = "/userinfo"
)

// Server is a provider on loopback. It has no login page: Authorize replaces the browser.
type Server struct {
	URL string // the issuer

	tb testing.TB
	ca string

	mu       sync.Mutex
	key      *ecdsa.PrivateKey
	secret   string
	down     bool
	handlers map[string]http.HandlerFunc
	requests map[string]int
	grants   map[string]grant          // by code
	infos    map[string]map[string]any // by access token
}

type grant struct {
	login  url.Values
	claims map[string]any
}

// Start starts a provider with a public client. It stops at the end of the test.
func Start(tb testing.TB) *Server {
	s := &Server{tb: tb, requests: map[string]int{}, grants: map[string]grant{}, infos: map[string]map[string]any{}}
	s.handlers = map[string]http.HandlerFunc{DiscoveryPath: s.discovery, TokenPath: s.token, KeysPath: s.keys, UserinfoPath: s.userinfo}
	s.Rotate()
	web := httptest.NewTLSServer(http.HandlerFunc(s.serve))
	tb.Cleanup(web.Close)
	s.URL, s.ca = web.URL, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}))
	return s
}

// Provider returns a new definition of the provider, without groups and without a client secret.
func (s *Server) Provider() *fleet.IdentityProvider {
	return &fleet.IdentityProvider{OIDC: &fleet.OIDCProvider{Issuer: s.URL, ClientID: ClientID}, CA: s.ca}
}

func (s *Server) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// Rotate replaces the signing key, and withdraws the old one.
func (s *Server) Rotate() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.check(err)
	s.locked(func() { s.key = key })
}

// RequireSecret makes the client confidential.
func (s *Server) RequireSecret(secret string) { s.locked(func() { s.secret = secret }) }

// SetDown makes the provider drop every request, or serve again.
func (s *Server) SetDown(down bool) { s.locked(func() { s.down = down }) }

// Handle replaces an endpoint.
func (s *Server) Handle(path string, h http.HandlerFunc) { s.locked(func() { s.handlers[path] = h }) }

// Requests returns how many requests an endpoint has received.
func (s *Server) Requests(path string) (n int) {
	s.locked(func() { n = s.requests[path] })
	return n
}

// Authorize logs a person in at a login URL, and returns the query of the redirect. The ID token
// is made when the code is redeemed, as by Token, with the URL's nonce as a default.
func (s *Server) Authorize(loginURL string, claims map[string]any) url.Values {
	u, err := url.Parse(loginURL)
	if err != nil {
		return url.Values{"error": {"invalid_request"}}
	}
	login := u.Query()
	redirect := url.Values{"state": {login.Get("state")}, "iss": {s.URL}}
	if login.Get("client_id") != ClientID || login.Get("response_type") != "code" || login.Get("code_challenge_method") != "S256" {
		redirect.Set("error", "invalid_request")
		return redirect
	}
	all := map[string]any{"nonce": login.Get("nonce")}
	maps.Copy(all, claims)
	redirect.Set("code", rand.Text())
	s.locked(func() { s.grants[redirect.Get("code")] = grant{login, all} })
	return redirect
}

// Token returns an ID token. Claims override the defaults, and a nil value removes one. The
// defaults are iss, aud, iat, exp, and sub, which is "id-" and preferred_username, or "id-alice".
func (s *Server) Token(claims map[string]any) string {
	payload, err := json.Marshal(s.complete(claims))
	s.check(err)
	var key *ecdsa.PrivateKey
	s.locked(func() { key = s.key })
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil)
	s.check(err)
	signed, err := signer.Sign(payload)
	s.check(err)
	token, err := signed.CompactSerialize()
	s.check(err)
	return token
}

func (s *Server) complete(claims map[string]any) map[string]any {
	now := time.Now().Unix()
	defaults := map[string]any{"iss": s.URL, "aud": ClientID, "iat": now, "exp": now + 600, "sub": "id-alice"}
	if user, ok := claims["preferred_username"].(string); ok {
		defaults["sub"] = "id-" + user
	}
	all := override(defaults, claims)
	delete(all, Userinfo)
	return all
}

func override(defaults, changes map[string]any) map[string]any {
	maps.Copy(defaults, changes)
	maps.DeleteFunc(defaults, func(_ string, value any) bool { return value == nil })
	return defaults
}

// Discovery returns the discovery document with changes, in which a nil value removes a field.
func (s *Server) Discovery(changes map[string]any) map[string]any {
	return override(map[string]any{
		"issuer": s.URL, "authorization_endpoint": s.URL + "/authorize", "token_endpoint": s.URL + TokenPath,
		"jwks_uri": s.URL + KeysPath, "userinfo_endpoint": s.URL + UserinfoPath,
		"scopes_supported": []string{"openid", "profile", "email", "groups"},
	}, changes)
}

func (s *Server) check(err error) {
	if err != nil {
		s.tb.Errorf("oidctest: %v", err)
	}
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	var handler http.HandlerFunc
	s.locked(func() {
		if s.down {
			panic(http.ErrAbortHandler)
		}
		s.requests[r.URL.Path]++
		handler = s.handlers[r.URL.Path]
	})
	if handler == nil {
		handler = http.NotFound
	}
	handler(w, r)
}

func reply(w http.ResponseWriter, status int, body map[string]any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client may have left
}

func (s *Server) discovery(w http.ResponseWriter, _ *http.Request) {
	reply(w, http.StatusOK, s.Discovery(nil))
}

func (s *Server) keys(w http.ResponseWriter, _ *http.Request) {
	key := jose.JSONWebKey{Use: "sig"}
	s.locked(func() { key.Key = s.key.Public() })
	reply(w, http.StatusOK, map[string]any{"keys": []jose.JSONWebKey{key}})
}

// redeem uses up the code of a token request, and returns its grant, which is zero for an unknown
// code. authenticated is false if the client's credentials are wrong.
func (s *Server) redeem(r *http.Request) (g grant, authenticated bool) {
	id, secret, basic := r.BasicAuth()
	if !basic {
		id = r.PostFormValue("client_id")
		secret = url.QueryEscape(r.PostFormValue("client_secret")) // as in the header
	}
	code := r.PostFormValue("code")

	s.mu.Lock()
	defer s.mu.Unlock()
	if id != ClientID || secret != url.QueryEscape(s.secret) {
		return grant{}, false
	}
	g = s.grants[code]
	delete(s.grants, code)
	return g, true
}

func (s *Server) token(w http.ResponseWriter, r *http.Request) {
	g, authenticated := s.redeem(r)
	if !authenticated {
		reply(w, http.StatusUnauthorized, map[string]any{"error": "invalid_client"})
		return
	}

	sum := sha256.Sum256([]byte(r.PostFormValue("code_verifier")))
	sameChallenge := g.login.Get("code_challenge") == base64.RawURLEncoding.EncodeToString(sum[:])
	sameRedirect := g.login.Get("redirect_uri") == r.PostFormValue("redirect_uri")
	if r.PostFormValue("grant_type") != "authorization_code" || !sameRedirect || !sameChallenge {
		reply(w, http.StatusBadRequest, map[string]any{"error": "invalid_grant"})
		return
	}

	access := rand.Text()
	subject := s.complete(g.claims)["sub"]
	extra, _ := g.claims[Userinfo].(map[string]any)
	info := override(map[string]any{"sub": subject}, extra)
	s.locked(func() { s.infos["Bearer "+access] = info })
	reply(w, http.StatusOK, map[string]any{"token_type": "Bearer", "access_token": access, "id_token": s.Token(g.claims)})
}

func (s *Server) userinfo(w http.ResponseWriter, r *http.Request) {
	var info map[string]any
	s.locked(func() { info = s.infos[r.Header.Get("Authorization")] })
	if info == nil {
		reply(w, http.StatusUnauthorized, map[string]any{"error": "invalid_token"})
		return
	}
	reply(w, http.StatusOK, info)
}
