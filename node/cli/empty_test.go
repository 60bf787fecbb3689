package cli

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/lib/testcheck"
)

// The commands themselves do not run, because some would change this machine.
func TestNoEmptyFlagIsSilent(t *testing.T) {
	w := newWorld(t)
	w.InTTY, w.ErrTTY = true, true
	tree := commandTree(w.Env)
	exists := map[string]bool{}

	leaves(tree, nil, func(path []*cli.Command) {
		for _, flag := range path[len(path)-1].Flags {
			name := "--" + flag.Names()[0]
			l, err := arrange(tree, append(cmdenv.Names(path), name+"="))
			testcheck.NoError(t, err)
			key := l.command() + " " + name
			exists[name], exists[key] = true, true

			w.stderr.Reset()
			code := w.Fail(checkEmptyValues(w.Env, l))
			reported := strings.Contains(w.stderr.String(), name+" ")
			documented := strings.Contains(flagHelp(l.command(), flag)[1], `"" clears it`)
			if reported == documented {
				t.Errorf("%s: want either a message or a meaning in the help, got %q", key, &w.stderr)
			}

			isPath := slices.Contains([]string{"FILE", "DIR"}, cmdenv.Placeholder(flag))
			if isPath && code == cmdenv.ExitDone {
				t.Errorf("%s: continues on a terminal without an answer", key)
			}
		}
	})

	declared := slices.Collect(maps.Keys(emptyEffects))
	declared = slices.AppendSeq(declared, maps.Keys(emptyClears))
	declared = slices.AppendSeq(declared, maps.Keys(emptyIsError))
	for _, key := range declared {
		if !exists[key] {
			t.Errorf("empty.go lists %s, which does not exist", key)
		}
	}
}

func TestEmptyValueMessages(t *testing.T) {
	w := newWorld(t)
	saveCredential(t, w, "acme")
	tree := commandTree(w.Env)

	for typed, want := range map[string]string{
		`run web1 --script "" -- a`:            "error: --script is empty",
		`run web1 -u "" -- a`:                  "warning: --user is empty, so the account is root",
		`run web1 -u bob -u "" -- a`:           "warning: --user is empty, so the account is root",
		`shell bob@web1 --user ""`:             "warning: --user is empty, so the account is bob",
		`run web1 --workdir "" -- a`:           "warning: --workdir is empty, so the command runs in the account's home directory",
		`run web1 --canary "" -- a`:            "warning: --canary is empty, so all hosts start without a canary",
		`--context "" node ls`:                 "warning: --context is empty, so the context acme is used",
		`node ls --credential=`:                "warning: --credential is empty, so the context acme is used",
		`patch install web1 --before ""`:       "warning: --before is empty, so no file is used",
		`run web1 --user " " -- a`:             "warning: --user has an empty value; check for an unset shell variable",
		`node ls --connect voter --connect ""`: "warning: --connect has an empty value; check for an unset shell variable",
		`reboot web1 --comment --yes`:          "warning: --comment takes --yes as its value; check for an unset shell variable",
		`param tree ""`:                        "warning: argument 1 has an empty value; check for an unset shell variable",

		`run web1 -u "" -u bob -- a`:      "",
		`run web1 -- useradd --user ""`:   "",
		`exec web1 -- grep "" file`:       "",
		`state put s --all -- grep "" f`:  "",
		`window put w --all -- grep "" f`: "",
		`param put /a "" --description=`:  "",
	} {
		l, err := arrange(tree, typedWords(typed))
		testcheck.NoError(t, err)

		w.stderr.Reset()
		w.Fail(checkEmptyValues(w.Env, l))
		if got := display.FirstLine(w.stderr.String()); got != want {
			t.Errorf("%s: got %q, want %q", typed, got, want)
		}
	}
}

func TestEmptyAccountAsksOnTerminal(t *testing.T) {
	const continues = "no operator credential"
	for _, test := range []struct {
		flags, answer string
		terminal      bool
		want          string
	}{
		{"--user=", "\n", true, "aborted"},
		{"--user= --yes=false", "n\n", true, "aborted"},
		{"--user=", "y\n", true, continues},
		{"--user= --yes", "", true, continues},
		{"--user= --dry-run", "", true, continues},
		{"--comment=", "", true, continues},
		{"--user=", "", false, continues},
		{"--script= --yes", "", false, "error: --script is empty"},
	} {
		w := newWorld(t)
		w.InTTY, w.ErrTTY = test.terminal, test.terminal
		w.stdin.WriteString(test.answer)

		w.run(t, strings.Fields("run web1 "+test.flags+" -- true")...)
		if !strings.Contains(w.stderr.String(), test.want) {
			t.Errorf("%+v: got %q", test, &w.stderr)
		}
	}
}

func TestMissingValueDoesNotSwallowAFlag(t *testing.T) {
	tree := commandTree(newWorld(t).Env)
	for typed, refused := range map[string]bool{
		"reboot web1 -y --comment --dry-run":         true,
		"reboot --label a=b --comment --exclude db1": true,
		"run --all --comment --canary=1 -- a":        true,
		"reboot web1 --comment=--dry-run":            false,
		"reboot web1 --comment --not-a-flag":         false,
		"run web1 -- a --comment --dry-run":          false,
	} {
		if _, err := arrange(tree, typedWords(typed)); (err != nil) != refused {
			t.Errorf("%s: got %v", typed, err)
		}
	}
}
