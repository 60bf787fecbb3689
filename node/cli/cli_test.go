package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/agentcmd"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

var update = testcheck.Update

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	got = strings.ReplaceAll(got, noRoot, "")
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		t.Errorf("node/cli/%s is missing: generate it with go test ./node/cli -run '^%s$' -update, and review it", path, t.Name())
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s: got\n%s\nwant\n%s", path, got, want)
	}
}

var testNow = time.Date(2026, 7, 7, 12, 0, 0, 0, time.UTC)

// world is an environment whose streams and environment the test controls.
type world struct {
	*cmdenv.Env
	stdin          *bytes.Buffer
	stdout, stderr bytes.Buffer
	vars           map[string]string
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{stdin: &bytes.Buffer{}, vars: map[string]string{}}
	w.Env = &cmdenv.Env{
		In: w.stdin, Out: &w.stdout, Err: &w.stderr, Getenv: func(k string) string { return w.vars[k] },
		Home: t.TempDir(), Hostname: func() (string, error) { return "web1.example.net", nil },
		Now: func() time.Time { return testNow }, Version: "1.2.3",
		Password: func() ([]byte, error) { return nil, io.EOF },
		Manager:  func() (service.Manager, error) { return nil, errNoManager },
		Program:  func() (string, error) { return "/usr/bin/fleet", nil }, ReadyTimeout: 30 * time.Second,
	}
	return w
}

var errNoManager = fleet.Errorf(fleet.Unavailable, "systemd does not run this host").WithHint("--foreground or --enroll-only")

func (w *world) run(t *testing.T, args ...string) int {
	t.Helper()
	w.stdout.Reset()
	w.stderr.Reset()
	return execute(t.Context(), w.Env, append([]string{"fleet"}, args...))
}

// leaves calls f for each command without subcommands.
func leaves(tree []*cli.Command, path []*cli.Command, f func(path []*cli.Command)) {
	for _, c := range tree {
		here := append(slices.Clone(path), c)
		if len(c.Subcommands) == 0 {
			f(here)
		} else {
			leaves(c.Subcommands, here, f)
		}
	}
}

func TestEveryCommandHasHelp(t *testing.T) {
	leaves(commandTree(newWorld(t).Env), nil, func(path []*cli.Command) {
		c := path[len(path)-1]
		name := (&line{path: path}).name()
		for _, want := range []string{"Example", "Exit codes: 0", "  " + name} {
			if !strings.Contains(c.Description, want) {
				t.Errorf("%s: the description has no %q", name, want)
			}
		}
		if c.Usage == "" || strings.HasSuffix(c.Usage, ".") {
			t.Errorf("%s: usage %q", name, c.Usage)
		}
		if strings.Contains(c.Description, "\t") {
			t.Errorf("%s: tab in the description", name)
		}
		seen := map[string]bool{}
		for _, f := range c.Flags {
			for _, n := range f.Names() {
				if seen[n] {
					t.Errorf("%s: flag %s twice", name, n)
				}
				seen[n] = true
			}
			if doc, ok := f.(cli.DocGenerationFlag); !ok || doc.GetUsage() == "" {
				t.Errorf("%s: flag %s has no usage", name, f.Names()[0])
			}
		}
	})
}

func TestHelp(t *testing.T) {
	w := newWorld(t)
	help := func(file string, args ...string) {
		if code := w.run(t, args...); code != cmdenv.ExitDone {
			t.Errorf("%v: exit %d: %s", args, code, w.stderr.String())
		}
		for l := range strings.Lines(w.stdout.String()) {
			if utf8.RuneCountInString(l) > 160 {
				t.Errorf("%v: a line of %d characters: %s", args, utf8.RuneCountInString(l), l)
			}
		}
		golden(t, filepath.Join("help", file+".txt"), w.stdout.String())
	}
	help("fleet", "help", "all")
	var walk func(tree []*cli.Command, above []string)
	walk = func(tree []*cli.Command, above []string) {
		for _, c := range tree {
			words := append(slices.Clone(above), c.Name)
			help(strings.Join(words, "-"), append(words, "--help")...)
			walk(c.Subcommands, words)
		}
	}
	walk(commandTree(w.Env), nil)
	if w.run(t); !strings.HasPrefix(w.stdout.String(), "fleet: manage your hosts") {
		t.Error("no arguments: no help")
	}
}

func TestArrange(t *testing.T) {
	tree := commandTree(newWorld(t).Env)
	tests := []struct {
		line string
		want string // the rearranged command line that is passed to urfave/cli
	}{
		{"node ls", "fleet node ls --"},
		{"nodes list", "fleet node ls --"},
		{"node ls web1 -o json", "fleet node ls --output=json -- web1"},
		{"node ls -o json web1", "fleet node ls --output=json -- web1"},
		{"node -o json ls", "fleet node ls --output=json --"},
		{"-o json node ls", "fleet node ls --output=json --"},
		{"--credential f status", "fleet status --credential=f --"},
		{"node ls --output=json web1 --stale", "fleet node ls --output=json --stale -- web1"},
		{"node get web1", "fleet node show -- web1"},
		{"node label web1 rack-", "fleet node label -- web1 rack-"},
		{"activation delete a", "fleet activation rm -- a"},
		{"run --all -- uname -r", "fleet run --all -- uname -r"},
		{"run --all apt-get install -y x -- z", "fleet run --all -- apt-get install -y x -- z"},
		{"run --all uname --all --help", "fleet run --all -- uname --all --help"},
		{"run web1 -- uname --all", "fleet run --node=web1 -- uname --all"},
		{"run web1 --timeout 5m -x web2 -- a -- b", "fleet run --node=web1 --timeout=5m --exclude=web2 -- a -- b"},
		{"run --timeout 5m web1 -l env=prod -- a", "fleet run --timeout=5m --node=web1 --label=env=prod -- a"},
		{"run web1 --script f", "fleet run --node=web1 --script=f --"},
		{"run web1 --script f -- a b", "fleet run --node=web1 --script=f -- a b"},
		{"run --all -- a -- b", "fleet run --all -- a -- b"},
		{"run --all -- --help", "fleet run --all -- --help"},
		{"run -l a=b,c -l d=e -y -- x", "fleet run --label=a=b,c --label=d=e --yes -- x"},
		{"run --label=a=b -- x", "fleet run --label=a=b -- x"},
		{"run --all=false -- x", "fleet run --all=false -- x"},
		{"join --token-file -", "fleet join --token-file=- --"},
		{"join -", "fleet join -- -"},
		{"--version", "fleet version --"},
	}
	for _, tt := range tests {
		t.Run(tt.line, func(t *testing.T) {
			l, err := arrange(tree, strings.Fields(tt.line))
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(l.args(), " "); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

func TestMistakes(t *testing.T) {
	tests := []struct {
		name string
		args []string
		want string // expected in stderr
	}{
		{"unknown command", []string{"nodde", "ls"}, `fleet has no command "nodde"` + "\nhint:  did you mean fleet node?"},
		{"unknown subcommand", []string{"node", "shwo", "x"}, `did you mean fleet node show?`},
		{"subcommand alone", []string{"rerun", "last"}, `did you mean fleet command rerun?`},
		{"secret", []string{"secret", "ls"}, `did you mean fleet param?`},
		{"ssh", []string{"ssh", "host2"}, `did you mean fleet shell HOST, or fleet exec HOST -- COMMAND?`},
		{"en dash", []string{"node", "show", "a", "\u2013-timeout", "5s"}, "\"\u2013-timeout\" starts with an en or em dash"},
		{"nothing like it", []string{"frobnicate"}, `list the commands with: fleet help all`},
		{"half a command", []string{"node"}, `fleet node requires a subcommand: ls, show, label`},
		{"unknown flag", []string{"node", "ls", "--outptu", "json"}, `did you mean --output?`},
		{"beginning of a flag", []string{"run", "--detac", "--all", "--", "x"}, `did you mean --detach?`},
		{"one dash", []string{"node", "ls", "-output", "json"}, `no flag "-output"`},
		{"two dashes", []string{"node", "ls", "--o", "json"}, `no flag "--o"`},
		{"another command's flag", []string{"--detach", "node", "ls"}, `fleet node ls has no flag "--detach"`},
		{"flag of the remote command", []string{"run", "--all", "-r", "uname"}, `put the remote command after --`},
		{"flag after the remote command", []string{"run", "uname", "--all"}, `fleet run --all -- uname`},
		{"a command and no hosts", []string{"run", "uptime"}, `uptime: specify both target hosts and a command`},
		{"hosts with a space between", []string{"run", "h1", "h2", "--", "x"}, "ambiguous argument h2 before --\nhint:  if it is a host, use h1,h2;"},
		{"an empty command", []string{"run", "h1", "--", ""}, `the command is empty`},
		{"an empty command of spaces", []string{"run", "--all", " ", ""}, `the command is empty`},
		{"flag without its value", []string{"node", "ls", "-o"}, `-o requires a value`},
		{"not a number", []string{"command", "ls", "--limit", "many"}, `invalid value "many"`},
		{"too few arguments", []string{"node", "show"}, `fleet node show requires NODE`},
		{"too many arguments", []string{"node", "show", "a", "b"}, `does not take the argument "b"`},
		{"unknown form", []string{"version", "-o", "xml"}, `expected one of table, json, yaml, name`},
		{"misspelt form", []string{"version", "-o", "yml"}, "name\nhint:  did you mean yaml?"},
		{"misspelt state", []string{"command", "ls", "--status", "inprogress"}, "did you mean InProgress?"},
		{"misspelt status", []string{"node", "ls", "--status", "onlin"}, "did you mean Online?"},
		{"a path for a command", []string{"/app"}, `fleet has no command "/app"`},
		{"a number below zero", []string{"param", "put", "/a", "-1"}, `put -- before an argument that starts with a dash`},
		{"run nothing", []string{"run", "--all"}, `no command specified`},
		{"run nowhere", []string{"run", "--", "uname"}, `no target hosts specified`},
		{"run everywhere and somewhere", []string{"run", "--all", "--node", "a", "--", "uname"}, `--all cannot be used with --node`},
		{"a word before --, and flags that select", []string{"run", "--label", "env=prod", "web4", "--", "uname"}, `ambiguous argument web4 before --`},
		{"label without a key", []string{"run", "--label", "=x", "--", "uname"}, `invalid --label "=x": expected KEY`},
		{"deliver at once", []string{"run", "--all", "--deliver-within", "4s", "--", "uname"}, `expected at least 5s`},
		{"no duration", []string{"run", "--all", "--timeout", "soon", "--", "uname"}, `invalid --timeout "soon": expected a duration`},
		{"script and input in one", []string{"run", "--all", "--stdin", "--script", "-"}, `cannot be both the script and its input`},
		{"the same by its path", []string{"run", "--all", "--stdin", "--script", "/dev/stdin"}, `cannot be both the script and its input`},
		{"input for PowerShell", []string{"run", "--all", "--stdin", "--shell", "powershell", "--", "x"}, `PowerShell scripts do not support --stdin`},
		{"init without a name", []string{"init", "--enroll-only"}, `--name is required`},
		{"init without a root key", []string{"init", "--enroll-only", "--name", "acme"}, `--root-key is required`},
		{"join both ways", []string{"join", "--foreground", "--enroll-only"}, `--foreground cannot be used with --enroll-only`},
		{"join without a token", []string{"join", "--enroll-only"}, `no join token given`},
		{"quorum add without the key", []string{"quorum", "add", "x"}, `--root-key is required`},
		{"bad status", []string{"node", "ls", "--status", "fine"}, `expected one of Online`},
		{"credential and context", []string{"node", "ls", "--credential", "f", "--context", "acme"}, `--credential cannot be used with --context`},
		{"bad name of a fleet", []string{"init", "--enroll-only", "--name", "A", "--root-key", "/k"}, `fleet name "A"`},
		{"bad log level", []string{"agent", "--log-level", "loud"}, `log.level (--log-level)`},
		{"bad listen", []string{"agent", "--listen", "x"}, `listen (--listen)`},
		{"bad host name", []string{"join", "--enroll-only", "--node-name", "a b"}, `name (--node-name)`},
		{"not a command's ID", []string{"command", "show", "xx"}, `"xx"`},
		{"not a command's ID of output", []string{"command", "output", "xx"}, `"xx"`},
		{"not a command's state", []string{"command", "ls", "--status", "bogus"}, `expected one of Pending, InProgress, Success, Failed, TimedOut, Cancelling, Cancelled`},
		{"form of a stream", []string{"command", "output", "00000000-0000-4000-8000-000000000000", "web1", "-o", "json"}, `--output cannot be used with a NODE`},
		{"not an activation's ID", []string{"activation", "rm", "nonsense"}, `"nonsense"`},
		{"bad label", []string{"node", "label", "web1", "aws:x=y"}, `label key "aws:x"`},
		{"bad label to remove", []string{"node", "label", "web1", "@-"}, `label key "@"`},
		{"expires", []string{"activation", "create", "--expires", "40d"}, `--expires 40d exceeds the maximum of 30d`},
		{"bad address of a token", []string{"activation", "create", "--address", "host 1"}, `invalid --address "host 1": expected HOST:PORT`},
		{"target of nothing", []string{"target", "put", "web"}, `no hosts specified for target web`},
		{"bad name of a target", []string{"target", "put", "a/b", "web1"}, `target name "a/b"`},
		{"bad node set of a target", []string{"target", "put", "web", "web[1"}, `unclosed [`},
		{"bad target in a target", []string{"target", "put", "web", "@-"}, `invalid host name "-"`},
		{"short time limit", []string{"run", "--all", "--timeout", "1s", "x"}, `invalid --timeout 1s: expected 5s to 48h`},
		{"two voters", []string{"dev", "--quorum", "2"}, `2 voters on 3 nodes`},
		{"limit", []string{"activation", "create", "--limit", "0"}, `invalid --limit 0: expected 1 to 1000`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			if code := w.run(t, tt.args...); code != cmdenv.ExitUsage {
				t.Errorf("exit %d, want %d", code, cmdenv.ExitUsage)
			}
			if !strings.Contains(w.stderr.String(), tt.want) {
				t.Errorf("got %q, want %q", w.stderr.String(), tt.want)
			}
			if w.stdout.Len() > 0 {
				t.Errorf("on stdout: %q", w.stdout.String())
			}
		})
	}
}

func TestExitCodes(t *testing.T) {
	tests := []struct {
		err  error
		want int
	}{
		{nil, cmdenv.ExitDone},
		{errors.New("x"), cmdenv.ExitFailed},
		{fleet.Errorf(fleet.NotFound, "x"), cmdenv.ExitFailed},
		{cmdenv.ExitError(cmdenv.ExitSome), cmdenv.ExitSome},
		{fleet.Errorf(fleet.NoQuorum, "x"), cmdenv.ExitNoQuorum},
		{fmt.Errorf("call: %w", fleet.Errorf(fleet.NoQuorum, "x")), cmdenv.ExitNoQuorum},
		{fleet.Errorf(fleet.Denied, "x"), cmdenv.ExitNotAllowed},
		{fleet.Errorf(fleet.Unauthenticated, "x"), cmdenv.ExitNotAllowed},
		{cmdenv.Usagef("x"), cmdenv.ExitUsage},
	}
	for _, tt := range tests {
		if got := newWorld(t).Fail(tt.err); got != tt.want {
			t.Errorf("%v: got %d, want %d", tt.err, got, tt.want)
		}
	}
}

// Error messages from a server are untrusted and must be escaped.
func TestErrorsAreEscaped(t *testing.T) {
	w := newWorld(t)
	w.Fail(fleet.Errorf(fleet.NotFound, "no node \x1b]0;owned\x07").WithHint("try\x1b[2J\u202e"))
	want := "error: no node \\x1b]0;owned\\x07\nhint:  try\\x1b[2J\\u202e\n"
	if got := w.stderr.String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTokenIsNeverAnArgument(t *testing.T) {
	token := identity.JoinToken{Activation: "6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b", Code: identity.Code{1}, Addresses: []string{"10.0.0.1:7790"}}.Encode()
	for _, args := range [][]string{{"join", token}, {"join", "--enroll-only", token}, {"join", "--", token}} {
		w := newWorld(t)
		if code := w.run(t, args...); code != cmdenv.ExitUsage || !strings.Contains(w.stderr.String(), "do not pass a token on the command line") {
			t.Errorf("%d: %s", code, w.stderr.String())
		}
		if strings.Contains(w.stdout.String()+w.stderr.String(), token[:20]) {
			t.Error("the error contains the token")
		}
	}
	for _, args := range [][]string{{"join", "--token", token}, {"join", "--token=" + token}} {
		w := newWorld(t)
		if code := w.run(t, args...); code != cmdenv.ExitUsage || strings.Contains(w.stderr.String(), token[:20]) {
			t.Errorf("%d: %s", code, w.stderr.String())
		}
	}
	leaves(commandTree(newWorld(t).Env), nil, func(path []*cli.Command) {
		for _, f := range path[len(path)-1].Flags {
			for _, n := range f.Names() {
				if n == "token" || strings.Contains(n, "passphrase-") || n == "password" {
					t.Errorf("%s takes a secret as a flag", (&line{path: path}).name())
				}
			}
		}
	})
}

func TestTokenSources(t *testing.T) {
	want := identity.JoinToken{Activation: "6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b", Code: identity.Code{1}, Addresses: []string{"10.0.0.1:7790"}}
	file := filepath.Join(t.TempDir(), "t")
	if err := os.WriteFile(file, []byte(want.Encode()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		name string
		path string
		set  func(*world)
	}{
		{"file", file, func(*world) {}},
		{"standard input", "-", func(w *world) { w.stdin.WriteString(want.Encode() + "\n") }},
		{"wrapped", "-", func(w *world) { w.stdin.WriteString(want.Encode()[:70] + "\r\n  " + want.Encode()[70:]) }},
		{"wrapped at the prompt", "", func(w *world) {
			rest := bytes.NewBufferString(want.Encode())
			w.InTTY, w.Password = true, func() ([]byte, error) { return rest.Next(70), nil }
		}},
		{"environment", "", func(w *world) { w.vars["FLEET_TOKEN"] = want.Encode() }},
		{"file before environment", file, func(w *world) { w.vars["FLEET_TOKEN"] = "fleet1_other" }},
		{"prompt", "", func(w *world) {
			w.InTTY = true
			w.Password = func() ([]byte, error) { return []byte(want.Encode()), nil }
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			tt.set(w)
			got, err := agentcmd.Token(w.Env, tt.path, "")
			if err != nil || got.Encode() != want.Encode() {
				t.Errorf("got another token, or %v", err)
			}
		})
	}
	w := newWorld(t)
	w.vars["FLEET_TOKEN"] = "fleet1_" + strings.Repeat("secret", 300)
	if _, err := agentcmd.Token(w.Env, "", ""); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("a damaged token: %v", err)
	}
}

func TestCredential(t *testing.T) {
	key, err := identity.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	save := func(w *world, name string) {
		t.Helper()
		path := filepath.Join(w.Home, ".config", "fleet", name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		cred := identity.Credential{Fleet: fleet.ID(strings.Repeat("a", 32)), Name: name, Operator: "me", Key: key, Addresses: []string{"10.0.0.1:7790"}}
		if err := identity.SaveCredential(path, cred); err != nil {
			t.Fatal(err)
		}
	}
	find := func(w *world, args ...string) (identity.Credential, error) {
		var cred identity.Credential
		var found error
		app := &cli.App{Flags: cmdenv.ClientFlags(), Action: func(c *cli.Context) error {
			cred, _, found = w.Credential(c)
			return nil
		}}
		if err := app.Run(append([]string{"x"}, args...)); err != nil {
			t.Fatal(err)
		}
		return cred, found
	}

	w := newWorld(t)
	_, err = find(w)
	if !cmdenv.IsNoCredential(err) || !strings.Contains(err.Error(), "no operator credential in "+w.Home) || fleet.HintOf(err) == "" {
		t.Errorf("none: %v", err)
	}
	if _, err := find(w, "--context", "typo"); cmdenv.IsNoCredential(err) || cmdenv.ExitCode(err) != cmdenv.ExitNotAllowed {
		t.Errorf("missing named context: %v: the local fleet would be used instead", err)
	}
	save(w, "acme")
	if cred, err := find(w); err != nil || cred.Name != "acme" {
		t.Errorf("the only one: %v, %v", cred.Name, err)
	}
	save(w, "beta")
	if _, err := find(w); cmdenv.ExitCode(err) != cmdenv.ExitUsage || !strings.Contains(cmdenv.HintOf(err), "acme, beta") {
		t.Errorf("two: %v", err)
	}
	if cred, err := find(w, "--context", "beta"); err != nil || cred.Name != "beta" {
		t.Errorf("by flag: %v, %v", cred.Name, err)
	}
	w.vars["FLEET_CONTEXT"] = "acme"
	if cred, err := find(w); err != nil || cred.Name != "acme" {
		t.Errorf("by variable: %v, %v", cred.Name, err)
	}
	if _, err := find(w, "--context", "gamma"); fleet.KindOf(err) != fleet.NotFound || !strings.Contains(err.Error(), "no operator credential for gamma") ||
		!strings.Contains(fleet.HintOf(err), "acme, beta") {
		t.Errorf("unknown: %v", err)
	}
	if _, err := find(w, "--context", "../x"); cmdenv.ExitCode(err) != cmdenv.ExitUsage {
		t.Errorf("a path: %v", err)
	}
	w.vars["FLEET_CREDENTIAL"] = filepath.Join(w.Home, ".config", "fleet", "beta")
	if cred, err := find(w); err != nil || cred.Name != "beta" {
		t.Errorf("by path: %v, %v", cred.Name, err)
	}
	if cred, err := find(w, "--context", "acme"); err != nil || cred.Name != "acme" {
		t.Errorf("the flag must override FLEET_CREDENTIAL: %v, %v", cred.Name, err)
	}
	if _, err := find(w, "--credential", "/nowhere"); fleet.KindOf(err) != fleet.NotFound {
		t.Errorf("no file: %v", err)
	}
	if err := os.Chmod(w.vars["FLEET_CREDENTIAL"], 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := find(w); err == nil {
		t.Error("a file that others may read was accepted")
	}
}

func TestVersion(t *testing.T) {
	w := newWorld(t)
	if code := w.run(t, "version"); code != 0 || !strings.HasPrefix(w.stdout.String(), "fleet 1.2.3 (go") {
		t.Errorf("%d %s", code, w.stdout.String())
	}
	if w.run(t, "version", "-o", "name"); w.stdout.String() != "1.2.3\n" {
		t.Errorf("name: %q", w.stdout.String())
	}
	w.run(t, "version", "-o", "yaml")
	if !strings.HasPrefix(w.stdout.String(), "Version: 1.2.3\n") {
		t.Errorf("yaml: %q", w.stdout.String())
	}
}

// A booting system may have no network yet. That is a retryable failure, not a usage error.
func TestNoNetworkYet(t *testing.T) {
	w := newWorld(t)
	_, err := setup.Advertise(t.Context(), &config.Config{Listen: ":7790"}) // no peer address to find a route to
	if code := w.Fail(err); code != cmdenv.ExitNoQuorum || !strings.Contains(w.stderr.String(), "--advertise IP:PORT") {
		t.Errorf("exit code %d, want %d\n%s", code, cmdenv.ExitNoQuorum, w.stderr.String())
	}
}

func TestHomeWithoutHOME(t *testing.T) {
	account, err := user.Current()
	if err != nil {
		t.Skip(err)
	}
	t.Setenv("HOME", "")
	if got := homeDir(); got != account.HomeDir || got == "" {
		t.Errorf("got %q, want %q", got, account.HomeDir)
	}
}

func TestDurations(t *testing.T) {
	for _, tt := range []struct {
		text string
		want time.Duration
		bad  bool
	}{
		{"90s", 90 * time.Second, false}, {"10m", 10 * time.Minute, false},
		{"7d", 7 * 24 * time.Hour, false}, {"1h30m", 90 * time.Minute, false},
		{"", 0, true}, {"90", 0, true}, {"-1", 0, true}, {"9999999999999999999", 0, true}, {"xd", 0, true}, {"soon", 0, true}, {"9223372036854775807", 0, true},
	} {
		got, err := operator.ParseDuration(tt.text)
		if (err != nil) != tt.bad || got != tt.want && !tt.bad {
			t.Errorf("%q: got %v, %v", tt.text, got, err)
		}
	}
}

// fullDisk fails every write, like /dev/full.
type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) {
	return 0, &fs.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.ENOSPC}
}

func TestWriteErrors(t *testing.T) {
	for _, args := range [][]string{{"version"}, {"version", "-o", "json"}, {"version", "-o", "name"}, {"--help"}, {"run", "--help"}} {
		w := newWorld(t)
		w.Out = fullDisk{}
		if code := w.run(t, args...); code != cmdenv.ExitFailed || w.stderr.String() != "error: write output: no space left on device\n" {
			t.Errorf("%v: exit %d: %s", args, code, w.stderr.String())
		}
	}
}

func TestConfirm(t *testing.T) {
	w := newWorld(t)
	if err := w.Confirm("Go?"); cmdenv.ExitCode(err) != cmdenv.ExitUsage || !strings.Contains(cmdenv.HintOf(err), "--yes") {
		t.Errorf("without a terminal: %v", err)
	}
	w.InTTY = true
	for answer, yes := range map[string]bool{"y\n": true, "YES\n": true, "n\n": false, "\n": false, "": false, "yep\n": false} {
		w.stdin.Reset()
		w.stdin.WriteString(answer)
		if err := w.Confirm("Go?"); (err == nil) != yes {
			t.Errorf("%q: %v", answer, err)
		}
	}
}

// Table rows are truncated to fit a terminal, and never truncated otherwise.
func TestNarrowTerminal(t *testing.T) {
	w := newWorld(t)
	table := display.NewTable("NAME", "LABELS")
	table.Add("日本", strings.Repeat("x", 100))
	table.Add("web1", "y")
	w.Width = 20
	var cut, whole bytes.Buffer
	table.Write(&cmdenv.Results{W: &cut, Width: w.Width})
	table.Write(&cmdenv.Results{W: &whole})
	if want := "NAME  LABELS\n日本  " + strings.Repeat("x", 13) + "…\nweb1  y\n"; cut.String() != want {
		t.Errorf("got %q, want %q", cut.String(), want)
	}
	if !strings.Contains(whole.String(), strings.Repeat("x", 100)) {
		t.Errorf("got %q", whole.String())
	}
}

// A read that fails for lack of a quorum suggests --stale.
func TestStaleIsOffered(t *testing.T) {
	w := newWorld(t)
	for _, tt := range []struct {
		flags []cli.Flag
		args  []string
		want  string
	}{
		{cmdenv.StaleFlag(), nil, "start it; to read one host's possibly outdated copy, use --stale"},
		{cmdenv.StaleFlag(), []string{"--stale"}, "start it"},
		{nil, nil, "start it"},
	} {
		app := &cli.App{ExitErrHandler: func(*cli.Context, error) {}, Commands: []*cli.Command{
			new(cmdenv.Env).Leaf(&cli.Command{Name: "c", Flags: tt.flags}, cmdenv.NoArgs, func(*cmdenv.Env, *cli.Context) error {
				return fleet.Errorf(fleet.NoQuorum, "no quorum").WithHint("start it")
			}),
		}}
		err := app.Run(append([]string{"x", "c"}, tt.args...))
		if got := cmdenv.HintOf(err); got != tt.want || w.Fail(err) != cmdenv.ExitNoQuorum || err.Error() != "no quorum" {
			t.Errorf("%v: got %q of %v", tt.args, got, err)
		}
	}
}
