package providers

import (
	"net/url"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestPastedAddress(t *testing.T) {
	for _, line := range []string{
		"http://localhost:7792/callback?code=a%2Fb&state=s",
		" 'localhost:7792/callback?state=s&code=a/b#_=_' \r",
		"\x1b[200~“?code=a/b &state=s”\x1b[201~",
		`http://localhost:7792/callback\?code\=a/b\&state\=s`,
		"code=a/b&state=s",
	} {
		var said []string
		b := BrowserLogin{
			Offer: &fleet.ProviderOffer{}, Say: func(text string) { said = append(said, text) },
			Pasted: strings.NewReader("\nhttps://id.example.org/authorize?state=s\ncode=secret&state=old\n" + line),
		}
		query, err := b.await(t.Context(), "", "s", nil)
		if err != nil || query.Get("code") != "a/b" || len(said) != 2 || strings.Contains(strings.Join(said, ""), "secret") {
			t.Errorf("%q: got %v, %v after %q", line, query, err, said)
		}
	}
}

// FuzzParsePasted checks that any authorization code round-trips through a pasted address.
func FuzzParsePasted(f *testing.F) {
	f.Add("a b?#\"&=")
	f.Fuzz(func(t *testing.T, code string) {
		parsePasted(code)
		if got := parsePasted("http://localhost/?" + url.Values{"code": {code}}.Encode()).Get("code"); got != code {
			t.Fatalf("got %q, want %q", got, code)
		}
	})
}
