package cli

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
)

func TestFirstHelpFitsOneScreen(t *testing.T) {
	w := newWorld(t)
	w.run(t, "--help")
	help := w.stdout.String()

	// Two of the 24 lines hold the typed command and the next prompt.
	tooLong := strings.Count(help, "\n") > 22
	tooWide := regexp.MustCompile(`.{81}`).MatchString(help)
	if tooLong || tooWide || strings.Count(help, "\n  ") != 11 {
		t.Errorf("want eleven commands within 24x80, got\n%s", help)
	}

	w.run(t, "help", "all")
	for _, c := range commandTree(w.Env) {
		if listed := strings.Contains(w.stdout.String(), "\n  "+c.Name+" "); listed == c.Hidden {
			t.Errorf("fleet help all: %s is listed: %t", c.Name, listed)
		}
	}
}

func TestEveryHelpStartsWithExamples(t *testing.T) {
	w := newWorld(t)
	opening := regexp.MustCompile(`^fleet [a-z -]+: .+\n\nExamples?:\n(  .+\n)+\nUsage: `)

	var check func(commands []*cli.Command, above []string)
	check = func(commands []*cli.Command, above []string) {
		for _, c := range commands {
			words := append(slices.Clone(above), c.Name)
			w.run(t, append(words, "--help")...)
			help := w.stdout.String()
			if !opening.MatchString(help) || strings.Contains(c.Usage, ". ") {
				t.Errorf("%s: want one sentence and then examples, got\n%s", words, help)
			}

			if len(c.Subcommands) > 0 {
				check(c.Subcommands, words)
			} else {
				checkHelpIsComplete(t, c, help)
			}
		}
	}
	check(commandTree(w.Env), nil)
}

func checkHelpIsComplete(t *testing.T, c *cli.Command, help string) {
	t.Helper()
	name := display.FirstLine(help)
	for text := range strings.Lines(c.Description) {
		if !strings.Contains(help, text) {
			t.Errorf("%s: lacks %q", name, text)
		}
	}

	spaced := strings.ReplaceAll(help, "\n", "  \n")
	for _, flag := range c.VisibleFlags() {
		if n := strings.Count(spaced, "\n  "+cmdenv.FlagRow(flag)[0]+"  "); n != 1 {
			t.Errorf("%s: lists --%s %d times", name, flag.Names()[0], n)
		}
	}
}

func TestFlagGroups(t *testing.T) {
	got := map[string]string{}
	leaves(commandTree(newWorld(t).Env), nil, func(path []*cli.Command) {
		l := &line{path: path}
		for _, group := range groupFlags(l.leaf()) {
			for _, flag := range group.flags {
				got[l.command()+" --"+flag.Names()[0]] = group.title
			}
		}
	})

	for flag, want := range map[string]string{
		"run --exclude":          "Host selection",
		"run --pause":            "Rate control",
		"run --timeout":          "Flags",
		"node ls --timeout":      "Connection",
		"login --context":        "Flags",
		"session replay --pause": "Flags",
		"audit ls --target":      "Flags",
		"sso put --issuer":       "OIDC",
	} {
		if got[flag] != want {
			t.Errorf("%s is under %q, want %q", flag, got[flag], want)
		}
	}
}
