package cmdenv

import (
	"strings"
	"testing"
)

// On a terminal of 40 columns, a hint breaks between words, but never within a command.
func TestWrapKeepsCommandsWhole(t *testing.T) {
	env := &Env{ErrWidth: 40, CommandNames: []string{"doctor", "node", "run"}}
	const label = "hint:  "

	tests := []struct {
		name, text string
		want       []string
	}{
		{"short text", "name  value", []string{"name  value"}},
		{"fleet as a noun", "this host is gone, and the fleet has no quorum", []string{"this host is gone, and the fleet", "has no quorum"}},
		{"a command that fits a line", "if it was reinstalled, use fleet node rm web1; then repeat",
			[]string{"if it was reinstalled, use", "fleet node rm web1; then repeat"}},
		{"a command within a sentence", "to find the cause, run fleet doctor on the host as root",
			[]string{"to find the cause, run", "fleet doctor on the host as root"}},
		{"a command that is too long", "try fleet run web1 --reason 'a, and b' -- echo on  or off",
			[]string{"try", "fleet run web1 --reason 'a, and b' -- echo on  or off"}},
		{"another program", "remove the old key with: rm -f /etc/example/old.key",
			[]string{"remove the old key with:", "rm -f /etc/example/old.key"}},
	}
	for _, tt := range tests {
		want := strings.Join(tt.want, "\n"+strings.Repeat(" ", len(label)))

		if got := env.Wrap(len(label), tt.text); got != want {
			t.Errorf("%s: got\n%s%s\nwant\n%s%s", tt.name, label, got, label, want)
		}
	}
}

// Logs and scripts get each message on one line.
func TestWrapLeavesPipesAlone(t *testing.T) {
	text := strings.Repeat("word ", 100)

	if got := new(Env).Wrap(0, text); got != text {
		t.Errorf("got %q, want the text unchanged", got)
	}
}

func TestTellfIndentsBelowALabel(t *testing.T) {
	var screen strings.Builder
	env := &Env{Err: &screen, ErrWidth: 30}

	env.Tellf("keeps    %s and the service file\nshort\n", "the binary")

	if want := "keeps    the binary and the\n         service file\nshort\n"; screen.String() != want {
		t.Errorf("got %q, want %q", screen.String(), want)
	}
}
