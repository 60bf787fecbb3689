package cli

import (
	"flag"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/commandcmd"
)

// runContext returns the cli.Context of "fleet run" with the arguments in line.
func runContext(t *testing.T, line string) *cli.Context {
	t.Helper()
	w := newWorld(t)
	run := commandcmd.RunCommand(w.Env)
	l, err := arrange([]*cli.Command{run}, strings.Fields(line))
	if err != nil {
		t.Fatal(err)
	}
	set := flag.NewFlagSet("run", flag.ContinueOnError)
	for _, f := range run.Flags {
		if err := f.Apply(set); err != nil {
			t.Fatal(err)
		}
	}
	if err := set.Parse(append(slices.Clone(l.flags), append([]string{"--"}, l.rest...)...)); err != nil {
		t.Fatal(err)
	}
	return cli.NewContext(nil, set, nil)
}

func TestSelectionInThePlaceOfACommand(t *testing.T) {
	for _, c := range []struct{ line, sets, words, err string }{
		{"run web[1-3] -- uname -r", "web[1-3]", "uname -r", ""},
		{"run -w web[1-3] uname -r", "web[1-3]", "uname -r", ""},
		{"run -w a -w b -- x -- y", "a b", "x -- y", ""},
		{"run --all -- a -- b", "", "a -- b", ""},
		{"run web1 --timeout 10s -- x", "web1", "x", ""},
		{"run -w \ufeffweb1 -- x", "web1", "x", ""},
		{"run web1 --", "web1", "", ""},
		{"run --script x web[1-3] --", "web[1-3]", "", ""},
		{"run --target web -g db -w a -- x", "a @web @db", "x", ""},
		{"run -g web/x -- x", "", "", "target name"},
		{"run @web!web1 -- x", "@web!web1", "x", ""},
		{"run @web/ -- x", "", "", "open web/: no such file"},
		{"run web[1- -- x", "", "", "unclosed ["},
		{"run -x web1 -- x", "", "", "no target hosts specified"},
		{"run --all -x web[1 -- x", "", "", "unclosed ["},
		{"run --all -w a -- x", "", "", "--all cannot be used with --node"},
		{"run -w= -- x", "", "", "--node is empty"},
	} {
		line := runContext(t, c.line)
		s, err := cmdenv.ReadSelection(line)
		words := line.Args().Slice()
		if err != nil || c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) || c.err == "" {
				t.Errorf("%s: %v, want %q", c.line, err, c.err)
			}
			continue
		}
		if strings.Join(s.Sets, " ") != c.sets || strings.Join(words, " ") != c.words {
			t.Errorf("%s: sets %q, words %q", c.line, s.Sets, words)
		}
	}
}
