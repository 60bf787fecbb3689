package folder

import (
	"bytes"
	"strings"
	"testing"

	"fleet/node/spec/sso"
)

var providerFiles = []string{
	"kind: sso\nOIDC: {Issuer: id.example.org, client_id: 0123}\nGroups:\n  a=b: x, y\nLifetime: 1h\n",
	"oidc: {issuer: 'https://id.example.org', ClientId: '0123'}\nGroups: [a=b=x, 'a=b=y']\nLifetime: 60m\n",
	`{"OIDC": {"Issuer": "https://id.example.org", "ClientID": "0123"}, "Groups": [{"Group": "a=b", "Roles": ["x", "y"]}], "LifetimeSeconds": 3600}`,
}

func TestParseProvider(t *testing.T) {
	const want = `{"OIDC":{"Issuer":"https://id.example.org","ClientID":"0123"},"Groups":[{"Group":"a=b","Roles":["x","y"]}],"LifetimeSeconds":3600}`
	for _, file := range providerFiles {
		_, p, err := ParseProvider([]byte(file))
		if got, _ := sso.Encode(p); err != nil || string(got) != want {
			t.Errorf("%s: got %s, %v", file, got, err)
		}
	}
	for file, want := range map[string]string{
		"kind: sso":               "specify OIDC or LDAP",
		"OIDC: {}\nLDAP: {}":      "not both",
		"OIDC: {Isuer: a}":        "did you mean Issuer?",
		"OIDC: {}\nLifetime: 8":   "line 2: Lifetime: expected a duration",
		"OIDC: {}\nGroups: [web]": "expected GROUP=ROLE",
	} {
		if _, _, err := ParseProvider([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", file, err, want)
		}
	}
}

// A valid provider must round-trip through FormatProvider and ParseProvider.
func FuzzParseProvider(f *testing.F) {
	for _, file := range providerFiles {
		f.Add([]byte(file))
	}
	f.Add([]byte("LDAP: {Server: dc1, Domain: a.b, Console: c, ConsoleURL: c, BindDN: d, BindPassword: /p}"))
	f.Fuzz(func(t *testing.T, file []byte) {
		_, p, err := ParseProvider(file)
		want, _ := sso.Encode(p)
		if _, invalid := sso.Parse(want); err != nil || invalid != nil {
			return
		}
		_, again, err := ParseProvider(FormatProvider("", p))
		if got, _ := sso.Encode(again); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("got %s, %v; want %s", got, err, want)
		}
	})
}
