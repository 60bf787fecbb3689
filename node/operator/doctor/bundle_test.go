package doctor

import (
	"strings"
	"testing"
)

func TestRedactsWholeValue(t *testing.T) {
	for _, test := range []struct{ text, want string }{
		{"Authorization: Bearer abc\nnext", "Authorization: *\nnext"},
		{`Proxy-Authorization: Digest username="a", response="abc"`, "Proxy-Authorization: *"},
		{"map[Authorization:[Basic abc]]", "map[Authorization:*"},
		{`body="{\"Authorization\":\"Bearer abc\"}"`, `body="{\"Authorization\":*`},
		{`password='a b' next`, "password=* next"},
		{`password="a\"b" next`, "password=* next"},
		{"AWS_SESSION_TOKEN=abc next", "AWS_SESSION_TOKEN=* next"},
		{"token=abc, next", "token=*, next"},
		{"authorization failed: no role", "authorization failed: no role"},
	} {
		want := strings.ReplaceAll(test.want, "*", Redacted)
		if got := new(redactor).redactText(test.text); got != want {
			t.Errorf("text(%q) = %q, want %q", test.text, got, want)
		}
	}
}
