package display

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"

	"fleet/node/operator"
)

func TestEscape(t *testing.T) {
	tests := []struct{ name, in, want string }{
		{"plain", "Linux 6.1\n\ttab ä 😀\n", "Linux 6.1\n\ttab ä 😀\n"},
		{"colour", "\x1b[31mred\x1b[0m", `\x1b[31mred\x1b[0m`},
		{"title", "\x1b]0;owned\x07", `\x1b]0;owned\x07`},
		{"clipboard", "\x1b]52;c;ZWNobw==\x07", `\x1b]52;c;ZWNobw==\x07`},
		{"device control", "\x1bP+q544e\x1b\\", `\x1bP+q544e\x1b\`},
		{"paste", "\x1b[200~rm -rf /\x1b[201~", `\x1b[200~rm -rf /\x1b[201~`},
		{"C1 as a character", "\u009b31m", `\u009b31m`},
		{"C1 as a byte", "\x9b31m", `\x9b31m`},
		{"overwriting", "secret\rpublic", `secret\rpublic`},
		{"backspace, bell, delete, zero", "a\b\a\x7f\x00", `a\x08\x07\x7f\x00`},
		{"turned around", "\u202egnp.exe", `\u202egnp.exe`},
		{"isolated", "\u2066x\u2069\u200f\u061c", `\u2066x\u2069\u200f\u061c`},
		{"invisible", "a\U000E0041", `a\U000e0041`},
		{"line separators", "a\u2028b\u2029c", `a\u2028b\u2029c`},
		{"not UTF-8", "\xff\xfe\xc3", `\xff\xfe\xc3`},
		{"replacement character itself", "\ufffd", "\ufffd"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := Escape(tt.in); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
	if got := EscapeCell("a\nb\tc"); got != `a\nb\tc` {
		t.Errorf("a cell: got %q", got)
	}
}

func FuzzEscape(f *testing.F) {
	f.Add("plain", 3)
	f.Add("\x1b]0;x\x07\u202e\xff", 2)
	f.Fuzz(func(t *testing.T, s string, at int) {
		got := Escape(s)
		if !utf8.ValidString(got) {
			t.Errorf("%q: not UTF-8: %q", s, got)
		}
		for _, r := range got {
			if operator.IsHostile(r) && r != '\n' && r != '\t' {
				t.Errorf("%q: %U is left", s, r)
			}
		}
		if utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return operator.IsHostile(r) && r != '\n' && r != '\t' }) && got != s {
			t.Errorf("%q: changed to %q without need", s, got)
		}
		if strings.Contains(EscapeCell(s), "\n") {
			t.Errorf("%q: a cell of two lines", s)
		}
		// Splitting the stream into two writes does not change the result.
		cut := min(max(at, 0), len(s))
		var buf bytes.Buffer
		w := &EscapeWriter{W: &buf}
		for _, part := range []string{s[:cut], s[cut:], "\n"} {
			if n, err := w.Write([]byte(part)); err != nil || n != len(part) {
				t.Fatalf("write: %d, %v", n, err)
			}
		}
		if buf.String() != got+"\n" {
			t.Errorf("%q cut at %d: got %q, want %q", s, cut, buf.String(), got)
		}
	})
}
