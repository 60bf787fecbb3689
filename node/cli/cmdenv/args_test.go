package cmdenv

import (
	"slices"
	"strings"
	"testing"

	"mvdan.cc/sh/v3/shell"

	"fleet/node/operator/run"
)

// Words that are accepted without --args reach a shell unchanged.
func FuzzCommandLine(f *testing.F) {
	for _, seed := range []string{"-c\x00cd /a && rm *", "a b\x00\x00^root$", "a (1)\x00{}", "&&", "it's"} {
		f.Add(seed, true)
		f.Add(seed, false)
	}
	f.Fuzz(func(t *testing.T, text string, terminal bool) {
		if strings.Contains(text, "\r") {
			t.Skip("the parser that serves as the shell drops a CR")
		}

		words := strings.Split("program\x00"+text, "\x00")
		env := &Env{InTTY: terminal}
		line, _, err := env.CommandLine(words, ArgsAuto, run.Sh)
		if err != nil {
			return
		}
		if got, err := shell.Fields(line, nil); err != nil || !slices.Equal(got, words) {
			t.Errorf("%q became %q, which is %q (%v)", words, line, got, err)
		}
	})
}
