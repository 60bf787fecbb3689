package cli

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/lib/testcheck"
)

// The commands themselves do not run, because some would change this machine.
func TestEveryEmptyFlagIsRefused(t *testing.T) {
	w := newWorld(t)
	tree := commandTree(w.Env)
	exists := map[string]bool{}

	leaves(tree, nil, func(path []*cli.Command) {
		for _, flag := range path[len(path)-1].Flags {
			name := "--" + flag.Names()[0]
			l, err := arrange(tree, append(cmdenv.Names(path), name+"="))
			testcheck.NoError(t, err)
			key := l.command() + " " + name
			exists[key] = true

			refused := w.Fail(l.checkEmptyValues()) == cmdenv.ExitUsage
			documented := strings.Contains(flagHelp(l.command(), flag)[1], `"" clears it`)
			if refused == documented {
				t.Errorf("%s: refused is %v; want either a refusal or a meaning in the help", key, refused)
			}
		}
	})

	for key := range emptyClears {
		if !exists[key] {
			t.Errorf("empty.go lists %s, which does not exist", key)
		}
	}
}

func TestEmptyValueMessages(t *testing.T) {
	w := newWorld(t)
	tree := commandTree(w.Env)

	for typed, want := range map[string]string{
		`run web1 -u "" -- a`:                  "error: --user is empty",
		`run web1 -u bob -u "" --yes -- a`:     "error: --user is empty",
		`run web1 --user " " -- a`:             "error: --user is empty",
		`--context "" node ls`:                 "error: --context is empty",
		`node ls --connect voter --connect ""`: "error: --connect is empty",
		`param tree ""`:                        "error: argument 1 is empty",

		`run web1 -- useradd --user ""`:   "",
		`exec web1 -- grep "" file`:       "",
		`state put s --all -- grep "" f`:  "",
		`window put w --all -- grep "" f`: "",
		`param put /a "" --description=`:  "",
	} {
		l, err := arrange(tree, typedWords(typed))
		testcheck.NoError(t, err)

		w.stderr.Reset()
		w.Fail(l.checkEmptyValues())
		if got := display.FirstLine(w.stderr.String()); got != want {
			t.Errorf("%s: got %q, want %q", typed, got, want)
		}
	}
}

func TestMissingValueDoesNotSwallowAFlag(t *testing.T) {
	tree := commandTree(newWorld(t).Env)
	for typed, refused := range map[string]bool{
		"reboot web1 -y --comment --dry-run":         true,
		"reboot --label a=b --comment --exclude db1": true,
		"run --all --comment --canary=1 -- a":        true,
		"reboot web1 --comment --yes":                true,
		"run web1 --user -- id":                      true,
		"reboot web1 --comment=--dry-run":            false,
		"reboot web1 --comment --not-a-flag":         false,
		"run web1 -- a --comment --dry-run":          false,
	} {
		if _, err := arrange(tree, typedWords(typed)); (err != nil) != refused {
			t.Errorf("%s: got %v", typed, err)
		}
	}
}
