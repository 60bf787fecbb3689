package oidc

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"fleet/node/feature/oidc/oidctest"
	"fleet/node/fleet"
)

// valid returns the claims of a token that needs no userinfo, with changes.
func valid(changes object) object {
	all := object{"nonce": nonce, "preferred_username": "alice", "groups": []string{"web"}}
	maps.Copy(all, changes)
	return all
}

func sign(t *testing.T, s *oidctest.Server, algorithm jose.SignatureAlgorithm, key any) string {
	t.Helper()
	payload, _ := json.Marshal(valid(object{"iss": s.URL, "aud": "fleet", "sub": "1", "iat": time.Now().Unix(), "exp": time.Now().Unix() + 600}))
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, &jose.SignerOptions{EmbedJWK: algorithm != jose.HS256})
	if err != nil {
		t.Fatal(err)
	}
	signed, _ := signer.Sign(payload)
	token, _ := signed.CompactSerialize()
	return token
}

func TestIDTokenClaims(t *testing.T) {
	s := oidctest.Start(t)
	p := discover(t, s.Provider())
	now := time.Now().Unix()
	for _, c := range []struct {
		changes object
		want    string // empty if the token is valid
	}{
		{object{"aud": []string{"fleet"}}, ""},
		{object{"aud": []string{"api", "fleet"}, "azp": "fleet"}, ""},
		{object{"iat": now - 600, "exp": now + 1}, ""},
		{object{"iat": now - 302, "nbf": now - 302, "exp": now + 3598}, ""}, // Entra ID, two seconds after the login
		{object{"iat": now + 60, "nbf": now + 60}, ""},
		{object{"iat": float64(now) + 0.5, "nbf": 0}, ""},
		{object{"iss": s.URL + "/"}, "issued by a different provider"},
		{object{"iss": nil}, "issued by a different provider"},
		{object{"aud": "other"}, `expected audience "fleet" got ["other"]`},
		{object{"aud": nil}, "expected audience"},
		{object{"aud": []string{"api", "fleet"}}, "several audiences"},
		{object{"azp": "other"}, "issued to another client"},
		{object{"azp": []string{"fleet"}}, "issued to another client"},
		{object{"nonce": "other"}, "belongs to another login"},
		{object{"nonce": nil}, "has no nonce"},
		{object{"exp": now}, "expired at"},
		{object{"exp": nil}, "lacks the claim exp or iat"},
		{object{"iat": nil}, "lacks the claim exp or iat"},
		{object{"iat": now - 601}, "more than 10 minutes old"},
		{object{"iat": now + 61}, "check the clocks"},
		{object{"nbf": now + 61}, "not valid before"},
		{object{"nbf": fmt.Sprint(now + 61)}, "not valid before"},
		{object{"nbf": true}, "invalid ID token"},
		{object{"sub": nil}, "no subject"},
		{object{"sub": "a\nb"}, "invalid subject"},
		{object{"sub": strings.Repeat("a", 513)}, "invalid subject"},
		{object{"padding": strings.Repeat("a", MaxToken)}, "the limit is 49152"},
		{object{"groups": nil}, "no access token"},
		{object{"groups": nil, "hasgroups": true}, "too many groups"},
		{object{"groups": nil, "_claim_names": object{"groups": "src1"}, "_claim_sources": object{"src1": object{"endpoint": s.URL}}}, "too many groups"},
	} {
		person, err := p.Verify(t.Context(), Tokens{ID: s.Token(valid(c.changes))}, nonce, time.Unix(now, 0))
		if c.want != "" {
			wantError(t, err, fleet.Unauthenticated, c.want)
		} else if err != nil || person.Subject != "id-alice" {
			t.Errorf("%v: got %+v, %v", c.changes, person, err)
		}
	}
}

func TestSignatures(t *testing.T) {
	s := oidctest.Start(t)
	p := discover(t, s.Provider())
	verify := func(token string) error {
		_, err := p.Verify(t.Context(), Tokens{ID: token}, nonce, time.Now())
		return err
	}
	old := s.Token(valid(nil))
	if err := verify(old); err != nil {
		t.Fatal(err)
	}
	s.Rotate()
	current := s.Token(valid(nil))
	if err := verify(current); err != nil {
		t.Errorf("after rotation: %v", err)
	}
	public, private, _ := ed25519.GenerateKey(nil)
	parts, other := strings.Split(current, "."), strings.Split(s.Token(valid(object{"sub": "root"})), ".")
	for token, want := range map[string]string{
		old: "failed to verify signature",
		parts[0] + "." + other[1] + "." + parts[2]:              "failed to verify signature",
		parts[0] + "." + parts[1] + ".":                         "failed to verify signature",
		sign(t, s, jose.EdDSA, private):                         "failed to verify signature",
		sign(t, s, jose.HS256, []byte(public)):                  `unsupported algorithm "HS256"`,
		encode([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".": `unsupported algorithm "none"`,
		"a.b.c.d.e": "is encrypted",
		"":          "not a signed JWT",
	} {
		wantError(t, verify(token), fleet.Unauthenticated, want)
	}

	// Keycloak lists encryption keys, Entra ID omits alg, and some thumbprints are malformed.
	key, _ := rsa.GenerateKey(rand.Reader, 1024) // small, because it is quick to generate
	unusable := []any{
		jose.JSONWebKey{Key: key.Public(), Use: "enc"}, jose.JSONWebKey{Key: []byte("a symmetric key")},
		object{"kty": "EC", "crv": "secp256k1"}, object{"kty": "new"}, nil,
	}
	s.Handle(oidctest.KeysPath, answerJSON(object{"keys": unusable}))
	wantError(t, verify(sign(t, s, jose.RS256, key)), fleet.Unavailable, "has no RSA, ECDSA or Ed25519 signing key")
	s.Handle(oidctest.KeysPath, answerJSON(object{"keys": append(unusable,
		object{"kty": "RSA", "n": encode(key.N.Bytes()), "e": "AQAB", "x5t": "not base64=", "x5c": []string{"?"}}, jose.JSONWebKey{Key: public})}))
	for algorithm, key := range map[jose.SignatureAlgorithm]any{jose.RS256: key, jose.PS256: key, jose.EdDSA: private} {
		if err := verify(sign(t, s, algorithm, key)); err != nil {
			t.Errorf("%s: %v", algorithm, err)
		}
	}
}

func TestUserinfoOnlyWhenNeeded(t *testing.T) {
	s := oidctest.Start(t)
	info := object{"preferred_username": "from-info", "groups": []string{"db"}}
	for _, c := range []struct {
		changes, discovery object
		want               string
		requests           int
	}{
		{object{}, nil, "alice [web]", 0},
		{object{"groups": []string{}}, nil, "alice []", 0},
		{object{"groups": nil}, nil, "alice [db]", 1},
		{object{"preferred_username": nil}, nil, "from-info [web]", 1},
		{object{"groups": nil}, object{"userinfo_endpoint": nil}, "alice []", 0},
	} {
		s.Handle(oidctest.DiscoveryPath, answerJSON(s.Discovery(c.discovery)))
		p, before := discover(t, s.Provider()), s.Requests(oidctest.UserinfoPath)
		c.changes[oidctest.Userinfo] = info
		tokens, err := p.Exchange(t.Context(), authorize(s, valid(c.changes)), "")
		if err != nil {
			t.Fatal(err)
		}
		person, err := p.Verify(t.Context(), tokens, nonce, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		got, requests := fmt.Sprint(person.User, " ", person.Groups), s.Requests(oidctest.UserinfoPath)-before
		if got != c.want || requests != c.requests || (tokens.Access != "") != (c.requests > 0) {
			t.Errorf("%+v: got %q after %d requests, with access token %q", c, got, requests, tokens.Access)
		}
	}
}

func TestUserinfoResponses(t *testing.T) {
	s := oidctest.Start(t)
	p := discover(t, s.Provider())
	sum := sha256.Sum256([]byte("PRIVATE"))
	tokens := Tokens{ID: s.Token(valid(object{"groups": nil, "at_hash": encode(sum[:16])})), Access: "PRIVATE"}
	_, stranger, _ := ed25519.GenerateKey(nil)
	const plain, signed = "application/json", "application/jwt; charset=UTF-8"
	for _, c := range []struct {
		status      int
		contentType string
		body        any
		kind        fleet.Kind
		want        string // empty if the response is valid
	}{
		{200, "text/plain", "\ufeff" + `{"sub": "id-alice", "groups": "web"}`, 0, ""},
		{200, signed, s.Token(valid(nil)) + "\n", 0, ""},
		{200, signed, s.Token(valid(object{"iss": nil, "aud": nil})), 0, ""},
		{200, signed, s.Token(valid(object{"aud": "other"})), 0, "another issuer or audience"},
		{200, signed, s.Token(valid(object{"iss": "other"})), 0, "another issuer or audience"},
		{200, signed, s.Token(valid(object{"sub": "id-bob"})), 0, "another subject"},
		{200, signed, sign(t, s, jose.EdDSA, stranger), 0, "not signed by a key of the provider"},
		{200, plain, object{"sub": "id-bob", "groups": "web"}, 0, "another subject"},
		{200, plain, object{"groups": "web"}, 0, "another subject"},
		{401, plain, "", 0, "AD FS"},
		{401, plain, object{"error": "invalid_token", "error_description": "PRIVATE expired"}, 0, "*** expired"},
		{200, plain, "<html>", fleet.Unavailable, "HTML instead of JSON"},
		{502, plain, "PRIVATE", fleet.Unavailable, "502 Bad Gateway"},
	} {
		s.Handle(oidctest.UserinfoPath, answer(c.status, c.contentType, c.body))
		person, err := p.Verify(t.Context(), tokens, nonce, time.Now())
		if c.want != "" {
			wantError(t, err, cmp.Or(c.kind, fleet.Unauthenticated), c.want)
		} else if err != nil || fmt.Sprint(person.Groups) != "[web]" {
			t.Errorf("%v: got %+v, %v", c.body, person, err)
		}
	}
	for access, want := range map[string]string{"PRIVATE2": "at_hash", "PRIVATE\r\n": "malformed"} {
		_, err := p.Verify(t.Context(), Tokens{ID: tokens.ID, Access: access}, nonce, time.Now())
		wantError(t, err, fleet.Unauthenticated, want)
	}
}

// FuzzToken checks that no token is accepted with other claims than the provider signed.
func FuzzToken(f *testing.F) {
	s := oidctest.Start(f)
	p := discover(f, s.Provider())
	keys, err := p.fetchKeys(f.Context())
	if err != nil {
		f.Fatal(err)
	}
	now := time.Now()
	genuine := strings.Split(s.Token(valid(nil)), ".")
	f.Add([]byte(`{"alg":"ES256"}`), []byte(`{"sub":"root"}`), "")
	f.Add([]byte(`{"alg":"none","crit":["b64"],"b64":false}`), []byte(`null`), "..")
	f.Fuzz(func(t *testing.T, header, payload []byte, tail string) {
		for _, token := range []string{tail, encode(header) + "." + genuine[1] + "." + genuine[2] + tail, genuine[0] + "." + encode(payload) + "." + genuine[2]} {
			_, err := parseToken("ID token", token)
			if err == nil {
				var own claims
				if _, own, err = p.verifyID(t.Context(), keys, token, nonce, now); err == nil {
					if own["sub"] != "id-alice" {
						t.Fatalf("accepted %q", token)
					}
					continue
				}
			}
			if fleet.KindOf(err) != fleet.Unauthenticated || len(err.Error()) > 1000 {
				t.Fatalf("%q: %v", token, err)
			}
		}
	})
}
