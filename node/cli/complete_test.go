package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/identity"
)

// fakeAgent serves a local agent that lists nodes, and returns its socket.
func fakeAgent(t *testing.T, nodes ...fleet.LocalNode) (socket string) {
	t.Helper()
	socket = filepath.Join(shortDir(t), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/LocalNodes":
			_ = json.NewEncoder(w).Encode(fleet.LocalNodes{Nodes: nodes})
		default:
			http.NotFound(w, r)
		}
	})}
	done := make(chan struct{})
	go func() { defer close(done); _ = s.Serve(l) }()
	t.Cleanup(func() { _ = s.Close(); <-done })
	return socket
}

// hostileNames attempt command injection in the shell that completes them.
var hostileNames = []string{
	"zulu$(touch PWNED)", "zulu`touch PWNED`", "zulu;touch PWNED", "zulu\ntouch PWNED", "zulu'", "zulu\"", "zulu|touch", "zulu&", "zulu>PWNED",
	"zulu\x1b[31m", "zulu\ttouch", "zulu*", "zulu~", "zulu!!", "zulu\\", "$(touch PWNED)", "-zulu", "zulu é", "zulu\u202e",
}

func testAgent(t *testing.T) (socket string) {
	t.Helper()
	nodes := []fleet.LocalNode{
		{InstanceId: "mi-00000000000000001", Name: "alpha1", Labels: map[string]string{"env": "prod", "rack": "b7"}},
		{InstanceId: "mi-00000000000000002", Name: "zebra1", Labels: map[string]string{"env": "test"}},
	}
	for _, name := range hostileNames {
		nodes = append(nodes, fleet.LocalNode{InstanceId: "mi-00000000000000003", Name: name, Labels: map[string]string{name: "x"}})
	}
	return fakeAgent(t, nodes...)
}

func TestComplete(t *testing.T) {
	w := newWorld(t)
	w.Now = time.Now
	w.vars["FLEET_SOCKET"] = testAgent(t)
	saveCredential(t, w, "acme")
	saveCredential(t, w, "beta")
	t.Chdir(t.TempDir())
	if err := os.WriteFile("alpha.conf", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		line string
		want string // the mode, then the values
	}{
		{"fleet statu", ":values status"},
		{"fleet nod", ":values node"},
		{"fleet nodes sh", ":values show"},
		{"fleet node show ", ":values alpha1 zebra1"},
		{"fleet node show z", ":values zebra1"},
		{"fleet node show mi-", ":values mi-00000000000000001 mi-00000000000000002"},
		{"fleet node show alpha1 ", ":values"},
		{"fleet node ls alpha1 z", ":values zebra1"},
		{"fleet run --node alpha1,z", ":values alpha1,zebra1"},
		{"fleet run --node=alpha1,z", ":values --node=alpha1,zebra1"},
		{"fleet shell ", ":values alpha1 zebra1"},
		{"fleet shell deploy@z", ":values deploy@zebra1"},
		{"fleet shell alpha1 ", ":values"},
		{"fleet exec -t a", ":values alpha1"},
		{"fleet exec alpha1 -- ", ":values"},
		{"fleet ssh-proxy z", ":values zebra1"},
		{"fleet cp z", ":nospace zebra1:"},
		{"fleet cp al", ":files"},
		{"fleet cp alpha.conf al", ":nospace alpha1:"},
		{"fleet cp alpha.conf alpha1,z", ":nospace alpha1,zebra1:"},
		{"fleet cp alpha.conf other", ":files"},
		{"fleet cp alpha.conf ./z", ":files"},
		{"fleet cp alpha.conf zebra1:/e", ":values"},
		{"fleet cp zebra1:/etc/motd z", ":files"},
		{"fleet run al", ":values alpha1"},
		{"fleet run alpha1,", ":values alpha1,alpha1 alpha1,zebra1"},
		{"fleet run alpha1 --det", ":values --detach"},
		{"fleet run alpha1 -- ls --det", ":values"},
		{"fleet run alpha1 ", ":values"},
		{"fleet run --label ", ":nospace env= rack="},
		{"fleet run -l env=", ":values env=prod env=test"},
		{"fleet node label alpha1 e", ":nospace env="},
		{"fleet run --all -- ls -", ":values"},
		{"fleet run --all ls --", ":values"},
		{"fleet run --all --det", ":values --detach"},
		{"fleet run --all --al", ":values"}, // already given
		{"fleet run --script ", ":files"},
		{"fleet agent --data-dir x", ":dirs"},
		{"fleet -o json node l", ":values ls label"},
		{"fleet node ls -o ", ":values table json yaml name"},
		{"fleet node ls -o=j", ":values -o=json"},
		{"fleet node ls --status On", ":values Online"},
		{"fleet command ls --status P", ":values Pending"},
		{"fleet agent --log-level d", ":values debug"},
		{"fleet context use ", ":values acme beta"},
		{"fleet node ls --context b", ":values beta"},
		{"fleet logout a", ":values acme"},
		{"fleet completion ", ":values bash zsh fish"},
		{"fleet nosuch ", ":values"},
		{"fleet node nosuch ", ":values"},
		{"fleet node ls --nosuch", ":values"},
		{`fleet run --comment "a b" --node 'alpha1,z`, ":values alpha1,zebra1"},
		{"fleet", ":values"},
		{"", ":values"},
	}
	for _, tt := range tests {
		t.Run(tt.line, func(t *testing.T) {
			if code := w.run(t, cmdenv.CompleteCommand, "--line", tt.line); code != 0 || w.stderr.Len() > 0 {
				t.Errorf("exit %d, stderr %q", code, w.stderr.String())
			}
			var got []string
			for l := range strings.Lines(w.stdout.String()) {
				value, _, _ := strings.Cut(strings.TrimSuffix(l, "\n"), "\t")
				got = append(got, value)
			}
			if tt.line == "" || tt.line == "fleet" { // these list all commands, so compare only the mode
				got = got[:min(1, len(got))]
			}
			if strings.Join(got, " ") != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func saveCredential(t *testing.T, w *world, name string) {
	t.Helper()
	key, err := identity.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(w.Home, ".config", "fleet", name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	cred := identity.Credential{Fleet: fleet.ID(strings.Repeat("a", 32)), Name: name, Operator: "me", Key: key, Addresses: []string{"127.0.0.1:1"}}
	if err := identity.SaveCredential(path, cred); err != nil {
		t.Fatal(err)
	}
}

// Completion times out quickly and silently if nothing responds.
func TestCompleteIsQuickAndSilent(t *testing.T) {
	w := newWorld(t)
	w.Now = time.Now
	socket := filepath.Join(shortDir(t), "s")
	l, err := net.Listen("unix", socket) // simulates an agent that never responds
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer unresponsive.Close()
	saveCredential(t, w, "acme")
	w.vars["FLEET_SOCKET"], w.vars["FLEET_ADDRESS"] = socket, unresponsive.Addr().String()
	defer func(was time.Duration) { cmdenv.CompleteWithin = was }(cmdenv.CompleteWithin)
	cmdenv.CompleteWithin = defaultCompleteWithin
	var dials atomic.Int32
	w.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		dials.Add(1)
		if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > defaultCompleteWithin {
			t.Errorf("completion would wait until %s", deadline)
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	for _, line := range []string{"fleet node show ", "fleet command show ", "fleet run --label "} {
		if code := w.run(t, cmdenv.CompleteCommand, "--line", line); code != 0 || w.stderr.Len() > 0 || strings.Count(w.stdout.String(), "\n") != 1 {
			t.Errorf("%q: exit %d, %q, %q", line, code, w.stdout.String(), w.stderr.String())
		}
	}
	if dials.Load() == 0 {
		t.Error("completion did not try the fleet")
	}
}

// Completions from the fleet are cached briefly, in a file that only its owner can read.
func TestCompleteFromTheFleet(t *testing.T) {
	w, _ := startFleet(t, 2, 1)
	delete(w.vars, "FLEET_SOCKET")
	w.vars["FLEET_SOCKET"] = filepath.Join(shortDir(t), "none")
	offers := func(line string) string {
		deadline := time.Now().Add(20 * time.Second)
		for { // retry: 300 ms may be too short on a busy machine
			w.run(t, cmdenv.CompleteCommand, "--line", line)
			if strings.Count(w.stdout.String(), "\n") > 1 || time.Now().After(deadline) {
				return w.stdout.String()
			}
		}
	}
	if got := offers("fleet node show n"); !strings.Contains(got, "node01\t") || !strings.Contains(got, "node02\t") {
		t.Fatalf("got %q", got)
	}
	for _, name := range []string{"web", "wide"} {
		if code := w.run(t, "target", "put", name, "node01"); code != 0 {
			t.Fatalf("target put: %d %s", code, w.stderr.String())
		}
	}
	if code := w.run(t, "param", "put", "/app/port", "80"); code != 0 {
		t.Fatal(w.stderr.String())
	}
	doc := filepath.Join(shortDir(t), "greet.yaml")
	text := "schemaVersion: '2.2'\nparameters: {Who: {type: String, description: whom}}\nmainSteps: [{action: 'aws:runShellScript', name: x, inputs: {runCommand: 'echo {{ Who }}'}}]\n"
	if err := os.WriteFile(doc, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if code := w.run(t, "document", "put", doc); code != 0 {
		t.Fatal(w.stderr.String())
	}
	for line, want := range map[string]string{
		"fleet param get /a": "/app/port\t\n", "fleet run node01 --document g": "greet\t\n",
		"fleet run --node @w": "@web\tnode01\n@wide\tnode01\n", "fleet run --node node01,@wi": "node01,@wide\tnode01\n",
		"fleet run --target wi": "wide\tnode01\n", "fleet target rm we": "web\tnode01\n", "fleet target show w": "web\tnode01\nwide\tnode01\n",
	} {
		if got := offers(line); got != ":values\n"+want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
	if got := offers("fleet run node01 --document greet W"); got != ":nospace\nWho=\twhom\n" {
		t.Errorf("parameters of a document: %q", got)
	}
	if got := offers("fleet state put x --document Fleet-File "); !strings.Contains(got, "\nPath=\t") {
		t.Errorf("parameters of a built-in document: %q", got)
	}
	files, err := filepath.Glob(filepath.Join(w.Home, ".cache", "fleet", "complete-*"))
	if err != nil || len(files) != 1 {
		t.Fatalf("files: %v, %v", files, err)
	}
	if info, err := os.Stat(files[0]); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode: %v, %v", info.Mode(), err)
	}
	// The cache is used, and its contents are validated again.
	b := `{"version":1,"values":{"nodes":["kept","bad$(id)","mi-00000000000000009"]}}`
	if err := os.WriteFile(files[0], []byte(b), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := offers("fleet node show "); got != ":values\nkept\t\n" {
		t.Errorf("from the file: %q", got)
	}
	old := time.Now().Add(-time.Hour)
	if err := os.Chtimes(files[0], old, old); err != nil {
		t.Fatal(err)
	}
	if got := offers("fleet node show n"); strings.Contains(got, "kept") {
		t.Errorf("an old file: %q", got)
	}
	if code := w.run(t, "run", "--all", "--detach", "--", "echo $(completed)"); code != 0 {
		t.Fatal(w.stderr.String())
	}
	id := strings.TrimSpace(w.stdout.String())
	if got := offers("fleet command show "); !strings.Contains(got, id+"\t") || strings.ContainsAny(got, "$`") {
		t.Errorf("commands: %q, want %s", got, id)
	}
}

// For any input, the output is a mode followed by words without shell metacharacters.
func FuzzComplete(f *testing.F) {
	f.Add("fleet node show ")
	f.Add("fleet run --label env=")
	f.Add("fleet 'a \\")
	f.Fuzz(func(t *testing.T, line string) {
		words := cmdenv.ShellWords(line)
		if len(words) == 0 {
			t.Fatal("no word at the cursor")
		}
		env := &cmdenv.Env{Getenv: func(string) string { return "" }, Now: time.Now}
		r := env.NewCompleter(t.Context()).Completions(commandTree(env), words)
		for _, v := range r.Values {
			if strings.ContainsAny(v.Value, "\n\t$`;|&<>\"'\\") && !strings.HasPrefix(v.Value, "-") {
				t.Errorf("%q offers %q", line, v.Value)
			}
		}
	})
}

// Every placeholder in the help must have a completion or be listed in notCompleted.
func TestCompletionCoversHelpPlaceholders(t *testing.T) {
	w := newWorld(t)
	w.vars["FLEET_SOCKET"] = testAgent(t)
	saveCredential(t, w, "acme")
	needsFleet := []string{"COMMAND", "REQUEST", "SESSION", "ACTIVATION", "OPERATOR", "SECRET", "PROVIDER", "SNAPSHOT"} // the local agent cannot complete these placeholders
	check := func(path []*cli.Command, where, kind string, r cmdenv.Completion) {
		if kind == "" || r.Mode != "" || len(r.Values) > 0 || slices.Contains(notCompleted, kind) || slices.Contains(needsFleet, kind) {
			return
		}
		t.Errorf("%s, %s: nothing completes %s: offer values for it beside the command, or add it to notCompleted",
			(&line{path: path}).name(), where, kind)
	}
	leaves(commandTree(w.Env), nil, func(path []*cli.Command) {
		c := path[len(path)-1]
		e := w.NewCompleter(t.Context())
		for _, f := range c.Flags {
			doc, ok := f.(cli.DocGenerationFlag)
			if _, isBool := f.(*cli.BoolFlag); !ok || isBool {
				continue
			}
			check(path, "--"+f.Names()[0], cmdenv.ValueName(doc.GetUsage()), e.FlagValues(path, f, "", ""))
		}
		for i, word := range cmdenv.ArgumentWord().FindAllStringSubmatch(strings.TrimPrefix(c.ArgsUsage, cmdenv.OptionalUser), -1) {
			if c.Name != "run" {
				check(path, fmt.Sprintf("argument %d", i+1), strings.TrimSuffix(word[1], "-"), e.ArgumentValues(path, i, ""))
			}
		}
	})
}

// notCompleted lists the placeholders for free-form values, which cannot be completed.
var notCompleted = []string{
	"NAME[,NAME...]=URL",
	"KEY=FILE", "VALUE", "NAME", "PUBLICKEY", "TEXT", "DURATION", "N", "ID", "USER", "PATTERN", "GLOB", "WHEN", "ZONE", "NAME=VALUE", "ADDRESS", "IP:PORT", "ADDRESS:PORT", "SIZE",
	"VERSION", "LABEL", "DATE", "SQL", "PROGRAM", "ARGUMENT", "VARIABLE", "REGION", "IP", "JSON", "URL", "LOCATION", "PORT",
	"GROUP=ROLE", "SCOPE", "CLAIM", "DN", "ATTRIBUTE", "FILTER", "OWNER", "OCTAL", "RATE", "RUN", "SUBJECT", "HOST:PORT", "PACKAGE", "URL=OTHER_URL",
	"CVE", "RELEASE", "PROFILE", "RULE", "FLOOR", "DESTINATION", "OPTION",
}

func TestFlagNameIsNotTheNoun(t *testing.T) {
	w := newWorld(t)
	for last, want := range map[string]bool{"--yes": true, "--path": false} {
		if w.run(t, "__complete", "--", "role", "put", last, ""); strings.Contains(w.stdout.String(), "patcher") != want {
			t.Errorf("after %s: got %q, want roles %v", last, &w.stdout, want)
		}
	}
}
