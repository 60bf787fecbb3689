package kit

import (
	"strings"
	"testing"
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
