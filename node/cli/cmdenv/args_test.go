package cmdenv

import (
	"strings"
	"testing"

	"fleet/node/operator/run"
)

func FuzzGuessLine(f *testing.F) {
	f.Add("true\x00&&\x00uname -s")
	f.Add("for i in 1;\x00do echo é\x00; done")
	f.Fuzz(func(t *testing.T, text string) {
		words := strings.Split(text, "\x00")
		unquoted := func(s string) string { return strings.ReplaceAll(s, "'", "") }
		if got := guessLine(words, true); unquoted(got) != unquoted(strings.Join(words, " ")) {
			t.Errorf("%q became %q: more than quotes changed", words, got)
		}
	})
}

func FuzzQuoteCode(f *testing.F) {
	f.Add("sh\x00-c\x00cd /a && rm *")
	f.Fuzz(func(t *testing.T, text string) {
		words := strings.Split(text, "\x00")
		for i, got := range quoteCode(words, run.Auto) {
			if got != words[i] && got != run.Quote(words[i]) {
				t.Errorf("%q became %q", words[i], got)
			}
		}
	})
}
