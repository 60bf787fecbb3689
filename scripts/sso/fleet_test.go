//go:build sso

package sso

// Test helpers for running fleet processes as different users.

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

const patience = 90 * time.Second

// serverFile returns the path of a file that servers.sh wrote.
func serverFile(name string) string { return filepath.Join(os.Getenv("SSO_DIR"), name) }

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	return string(b)
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// output is a buffer that can be read while a process writes it.
type output struct {
	mu     sync.Mutex
	buffer bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buffer.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buffer.String()
}

type process struct {
	t              *testing.T
	cmd            *exec.Cmd
	stdin          io.WriteCloser
	stdout, stderr output
	done           chan struct{}
}

// start starts a process, which is killed at the end of the test.
func start(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{t: t, cmd: cmd, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &p.stdout, &p.stderr, time.Second
	p.stdin, _ = cmd.StdinPipe()
	testcheck.NoError(t, cmd.Start())
	go func() {
		cmd.Wait()
		close(p.done)
	}()
	t.Cleanup(p.kill)
	return p
}

func (p *process) String() string {
	return strings.Join(p.cmd.Args[1:], " ") + "\n" + p.stdout.String() + p.stderr.String()
}

func (p *process) kill() {
	p.cmd.Process.Kill()
	<-p.done
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// enter writes a line to stdin.
func (p *process) enter(line string) *process {
	io.WriteString(p.stdin, line+"\n") // if the process has exited, its output explains why
	return p
}

// find waits for a pattern in the output, and returns the match, or "" if the process exits first.
func (p *process) find(pattern string) (match string) {
	p.t.Helper()
	re := regexp.MustCompile(pattern)
	eventually(p.t, pattern, func() bool {
		exited := p.exited()
		match = re.FindString(p.stdout.String() + p.stderr.String())
		return match != "" || exited
	})
	return match
}

// prints is find, and requires a match.
func (p *process) prints(pattern string) string {
	p.t.Helper()
	match := p.find(pattern)
	if match == "" {
		p.t.Fatalf("no match for %s in the output of: %s", pattern, p)
	}
	return match
}

func (p *process) wait() int {
	p.t.Helper()
	eventually(p.t, "the exit of "+strings.Join(p.cmd.Args, " "), p.exited)
	return p.cmd.ProcessState.ExitCode()
}

func (p *process) exits(want int) *process {
	p.t.Helper()
	if code := p.wait(); code != want {
		p.t.Fatalf("exit code %d, want %d, from: %s", code, want, p)
	}
	return p
}

// decode requires success, and decodes stdout.
func (p *process) decode(into any) {
	p.t.Helper()
	testcheck.NoError(p.t, json.Unmarshal([]byte(p.exits(0).stdout.String()), into))
}

// A user has an environment in which to run fleet.
type user struct{ env []string }

func newUser(t *testing.T, env ...string) user {
	home := t.TempDir()
	return user{append(env, "HOME="+home, "PATH="+os.Getenv("PATH"), "FLEET_SOCKET="+filepath.Join(home, "no-agent"))}
}

func (u user) fleet(t *testing.T, args ...string) *process {
	t.Helper()
	cmd := exec.Command("../../bin/fleet", args...)
	cmd.Env = u.env
	return start(t, cmd)
}

// A site is a fleet of three voters, node04 (role=web) and node05 (role=db), and a shared console.
type site struct {
	dir, id, voter string
	admin          user
	hosts, console *process
}

const consoleURL = "https://localhost:18444"

func startSite(t *testing.T) *site {
	s := &site{dir: filepath.Join(t.TempDir(), "fleet")}
	s.hosts = newUser(t).fleet(t, "dev", "--nodes", "5", "--quorum", "3", "--dir", s.dir, "--log-level", "debug")
	s.hosts.prints("Ctrl-C here stops it")
	env := regexp.MustCompile(`FLEET_(?:ADDRESS|CREDENTIAL)=.*`).FindAllString(strings.ReplaceAll(read(t, filepath.Join(s.dir, "env")), "'", ""), -1)
	s.admin = newUser(t, env...)
	s.voter, _, _ = strings.Cut(strings.TrimPrefix(env[0], "FLEET_ADDRESS="), ",")
	var who struct{ FleetId string }
	s.admin.fleet(t, "whoami", "-o", "json").decode(&who)
	s.id = who.FleetId

	portal := filepath.Join(t.TempDir(), "portal")
	for _, args := range [][]string{
		{"node", "label", "node04", "role=web"},
		{"node", "label", "node05", "role=db"},
		{"role", "put", "web-ops", "--may", "StartSession", "--label", "role=web"},
		{"role", "put", "db-ops", "--may", "StartSession", "--label", "role=db"},
		{"role", "put", "issuer", "--may", "CreateLease"},
		{"role", "put", "bind", "--may", "GetSecrets", "--path", "/sso/bind"},
		{"param", "put", "/sso/bind", "--secret", "--file", serverFile("password")},
		{"param", "put", "/sso/client", "--secret", "--file", serverFile("client-secret")},
		{"operator", "add", "portal", "--role", "web-ops,db-ops,issuer,bind", "--new", portal},
	} {
		s.admin.fleet(t, args...).exits(0)
	}
	s.console = newUser(t).fleet(t, "console", "--listen", "127.0.0.1:18444", "--url", consoleURL, "--credential", portal,
		"--tls-cert", serverFile("server.pem"), "--tls-key", serverFile("server.key"))
	s.console.prints("serving the shared console")
	return s
}

// openShell returns a shell that has run a command, or one that has exited.
func (u user) openShell(t *testing.T, host string) (shell *process, open bool) {
	t.Helper()
	shell = u.fleet(t, "shell", host).enter("echo sum $((40 + 2))")
	return shell, shell.find("sum 42") != ""
}
