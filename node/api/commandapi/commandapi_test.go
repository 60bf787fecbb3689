package commandapi

import (
	"strings"
	"testing"
	"unicode/utf8"

	"fleet/node/api/paging"
	"fleet/node/ssm"
)

func TestJoinOutput(t *testing.T) {
	long := func(c string, n int) string { return strings.Repeat(c, n) }
	tests := []struct{ name, stdout, stderr string }{
		{"both short", "out", "err"},
		{"only stdout", long("o", 5000), ""},
		{"only stderr", "", long("e", 5000)},
		{"long and short", long("o", 5000), "err"},
		{"short and long", "out", long("e", 5000)},
		{"both long", long("o", 5000), long("e", 5000)},
		{"exactly full", long("o", 1200), long("e", 2500-len(errorRule)-1200)},
		{"not ASCII", long("ö", 5000), long("é", 5000)},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := joinOutput(tt.stdout, tt.stderr)
			if n := utf8.RuneCountInString(got); n > ssm.MaxPluginOutput {
				t.Errorf("%d characters", n)
			}
			whole := utf8.RuneCountInString(tt.stdout)+utf8.RuneCountInString(tt.stderr)+len(errorRule) <= ssm.MaxPluginOutput
			if want := tt.stdout + errorRule + tt.stderr; tt.stderr != "" && whole && got != want {
				t.Errorf("truncated unnecessarily: %d of %d", len(got), len(want))
			}
			if !utf8.ValidString(got) {
				t.Error("a character was cut")
			}
		})
	}
}

func TestWholeRunes(t *testing.T) {
	for _, tt := range []struct{ in, want string }{
		{"", ""}, {"abc", "abc"}, {"ä", "ä"}, {"aä"[:2], "a"}, {"€"[:2], ""}, {"x😀"[:4], "x"}, {"\xff\xff", "\xff\xff"}, {"\x80\x80\x80\x80", "\x80\x80\x80\x80"},
	} {
		if got := string(trimPartialRune([]byte(tt.in))); got != tt.want {
			t.Errorf("%q: got %q, want %q", tt.in, got, tt.want)
		}
	}
}

func FuzzPageToken(f *testing.F) {
	f.Add(paging.Token("x"))
	f.Add(position{command: "00000000-0000-4000-8000-000000000001", index: 7}.token(false))
	f.Fuzz(func(t *testing.T, token string) {
		key, err := paging.Key(token)
		if err == nil && key != "" && paging.Token(key) == "" {
			t.Error("no token")
		}
		if p, err := parsePosition(token, false); err == nil && p != nil && p.token(p.node != "") == "" {
			t.Error("no token")
		}
	})
}
