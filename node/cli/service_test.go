package cli

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet/node/api/localapi"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/service"
)

// fakeService is a service manager that the test controls.
type fakeService struct {
	checkErr error // returned by Check
	status   service.Status
	start    func()
	log      []string
	removes  []string // files that uninstalling removes; nil means only the service file

	mu    sync.Mutex // guards what follows
	calls []string
	spec  service.Spec
}

func (f *fakeService) did(call string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls = append(f.calls, call)
}

func (f *fakeService) Check(context.Context, service.Spec) error { return f.checkErr }

func (f *fakeService) Install(_ context.Context, s service.Spec) error {
	f.did("install")
	f.spec = s
	return nil
}

func (f *fakeService) Start(context.Context) error {
	f.did("start")
	if f.start != nil {
		f.start()
	}
	return nil
}

func (f *fakeService) Disable(context.Context) error { f.did("disable"); return nil }
func (f *fakeService) Restart(context.Context) error { f.did("restart"); return nil }
func (f *fakeService) Status(context.Context) (service.Status, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.status, nil
}
func (f *fakeService) Removes(context.Context) ([]string, error) {
	if f.removes != nil {
		return f.removes, nil
	}
	return []string{"/etc/systemd/system/fleet.service"}, nil
}
func (f *fakeService) Uninstall(context.Context) error             { f.did("uninstall"); return nil }
func (f *fakeService) Logs(context.Context, int) ([]string, error) { return f.log, nil }
func (f *fakeService) Commands() (restart, logs string) {
	return "systemctl restart fleet", "journalctl -u fleet"
}

func (f *fakeService) called() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Join(f.calls, " ")
}

// runsAgent makes Start run an agent until the test ends. Like a real service, the
// agent gets the configuration file and nothing from the command line of init or join.
func (f *fakeService) runsAgent(t *testing.T, args ...string) {
	a := newWorld(t)
	a.Now = time.Now
	var agents sync.WaitGroup
	t.Cleanup(agents.Wait)
	f.start = func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.status = service.Status{Installed: true, Running: true, State: "active (running)", Config: f.spec.Config}
		agents.Go(func() {
			if code := execute(t.Context(), a.Env, append([]string{"fleet", "agent", "--config", f.spec.Config}, args...)); code != 0 {
				t.Errorf("agent: exit %d: %s", code, a.stderr.String())
			}
		})
	}
}

// placeFile writes a file and creates its directory.
func placeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func wantParts(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("missing %q in:\n%s", part, text)
		}
	}
}

// withService returns a world with a service manager, and its configuration directory.
func withService(t *testing.T, f *fakeService) (*world, string) {
	t.Helper()
	w := newWorld(t)
	w.Now = time.Now
	w.Manager = func() (service.Manager, error) { return f, nil }
	dir := shortDir(t)
	w.vars["FLEET_CONFIG"] = filepath.Join(dir, "etc", "fleet.yaml")
	return w, dir
}

func TestInitStartsTheService(t *testing.T) {
	f := &fakeService{}
	w, dir := withService(t, f)
	f.runsAgent(t)
	data, addr := filepath.Join(dir, "d"), testcheck.FreeAddress(t)
	args := []string{"init", "--name", "acme", "--root-key", filepath.Join(dir, "k"), "--node-name", "host1",
		"--data-dir", data, "--listen", addr, "--log-level", "warn"}
	w.succeeds(t, args...)
	for _, want := range []string{
		`(?m)^config +` + w.vars["FLEET_CONFIG"] + `   data ` + data + `   logs journalctl -u fleet$`,
		`(?m)^service +ready after [0-9.]+m?s, started at boot$`,
	} {
		if !regexp.MustCompile(want).MatchString(w.stdout.String()) {
			t.Errorf("stdout\n%s\nwant %s", w.stdout.String(), want)
		}
	}
	if !strings.Contains(w.stderr.String(), "WARNING     only one voter") {
		t.Errorf("stderr %q", w.stderr.String())
	}
	if f.called() != "install start" {
		t.Errorf("calls %s", f.called())
	}
	b, err := os.ReadFile(w.vars["FLEET_CONFIG"])
	if err != nil {
		t.Fatal(err)
	}
	wantParts(t, string(b), "version: 1\n", `data-dir: "`+data+`"`, `listen: "`+addr+`"`, `level: "warn"`)

	// Without --socket, commands find the socket through the configuration file. Root can change
	// the log level at run time.
	if code := w.run(t, "status"); code != 0 || !strings.Contains(w.stdout.String(), "host1") {
		t.Errorf("status: exit %d\n%s%s", code, w.stdout.String(), w.stderr.String())
	}
	for _, s := range []struct {
		args string
		code int
		want string
	}{
		{"debug log-level debug --for 10m --component gossip", 0, `(?s)\(all\) +warn +the agent ends\ngossip +debug +20`},
		{"debug log-level error", 0, `\(all\) +error`},
		{"debug log-level default -o name", 0, `^warn\n$`},
		{"debug log-level debug --component nothing", 1, `component "nothing" not found\nhint: .*gossip`},
		{"debug profile heap --file " + filepath.Join(dir, "heap"), 0, `heap\n$`},
		{"debug profile heap --file " + filepath.Join(dir, "heap"), 1, `already exists`},
	} {
		if code := w.run(t, strings.Fields(s.args)...); code != s.code || !regexp.MustCompile(s.want).MatchString(w.stdout.String()+w.stderr.String()) {
			t.Errorf("%s: exit %d\n%s%s\nwant %s", s.args, code, w.stdout.String(), w.stderr.String(), s.want)
		}
	}
	if info, err := os.Stat(filepath.Join(dir, "heap")); err != nil || info.Size() == 0 || info.Mode().Perm() != 0o600 {
		t.Errorf("the profile: %v, %v", info, err)
	}

	// Repeating init reports that there is nothing to do.
	if code := w.run(t, args...); code != 0 || !strings.Contains(w.stdout.String(), "service     already running") || f.called() != "install start" {
		t.Errorf("again: exit %d, calls %s\n%s%s", code, f.called(), w.stdout.String(), w.stderr.String())
	}

	// A second init on this machine must not take over the first host's service.
	w.vars["FLEET_CONFIG"] = filepath.Join(dir, "other.yaml")
	code := w.run(t, "init", "--name", "other", "--root-key", filepath.Join(dir, "k2"), "--data-dir", filepath.Join(dir, "d2"), "--listen", testcheck.FreeAddress(t))
	if code != 1 || !strings.Contains(w.stderr.String(), "uses another data directory: "+data) {
		t.Errorf("a second host: exit %d: %s", code, w.stderr.String())
	}
	if _, err := os.Stat(filepath.Join(dir, "k2")); err == nil {
		t.Error("init failed only after writing the root key")
	}
}

// brokenPipe simulates a reader that has exited: fleet init | grep -q x.
type brokenPipe struct{}

func (brokenPipe) Write([]byte) (int, error) { return 0, syscall.EPIPE }

// TestEnrolmentIsFinished checks that neither a closed stdout nor a power failure after
// enrollment leaves a host enrolled but not started.
func TestEnrolmentIsFinished(t *testing.T) {
	f := &fakeService{}
	w, dir := withService(t, f)
	w.ReadyTimeout = time.Millisecond // no agent will start
	args := []string{"fleet", "init", "--name", "acme", "--root-key", filepath.Join(dir, "k"), "--node-name", "host1",
		"--data-dir", filepath.Join(dir, "d"), "--listen", testcheck.FreeAddress(t)}
	w.Out = brokenPipe{}
	if code := execute(t.Context(), w.Env, args); code == 0 || f.called() != "install start" {
		t.Errorf("without a reader: exit %d, calls %q\n%s", code, f.called(), w.stderr.String())
	}
	if err := os.Remove(w.vars["FLEET_CONFIG"]); err != nil { // simulate a power failure before the file was written
		t.Fatal(err)
	}
	if code := execute(t.Context(), w.Env, args); code == 0 || f.called() != "install start install start" {
		t.Errorf("the second time: exit %d, calls %q\n%s", code, f.called(), w.stderr.String())
	}
	if _, err := os.Stat(w.vars["FLEET_CONFIG"]); err != nil {
		t.Error(err)
	}
}

// Host names need not be unique, but joining with a duplicate prints a warning.
func TestJoinUnderATakenName(t *testing.T) {
	host := func() (*world, string) {
		f := &fakeService{}
		w, dir := withService(t, f)
		f.runsAgent(t, "--log-level", "error")
		return w, dir
	}
	first, dir := host()
	token := filepath.Join(dir, "token")
	for _, args := range [][]string{
		{"init", "--name", "acme", "--root-key", filepath.Join(dir, "k"), "--node-name", "web1", "--data-dir", filepath.Join(dir, "d"), "--listen", testcheck.FreeAddress(t)},
		{"activation", "create", "--limit", "2", "--token-file", token},
	} {
		first.succeeds(t, args...)
	}
	if strings.Contains(first.stderr.String(), "another host") {
		t.Errorf("the first host: %s", first.stderr.String())
	}
	for _, tt := range []struct {
		name     string
		warnings int // expected number of warnings
	}{{"web1", 1}, {"web2", 0}} {
		w, dir := host()
		code := w.run(t, "join", "--token-file", token, "--node-name", tt.name, "--data-dir", filepath.Join(dir, "d"), "--listen", testcheck.FreeAddress(t))
		warnings := regexp.MustCompile(`another host is also named web1 \(mi-[0-9a-f]{17}\): .*fleet node rename mi-[0-9a-f]{17} NAME\n`).FindAllString(w.stderr.String(), -1)
		if code != 0 || len(warnings) != tt.warnings || strings.Count(w.stderr.String(), "another host") != tt.warnings {
			t.Errorf("join as %s: exit %d, warnings %q\n%s%s", tt.name, code, warnings, w.stdout.String(), w.stderr.String())
		}
	}
}

func TestServiceIsRefusedBeforeAnythingIsDone(t *testing.T) {
	tests := []struct {
		name     string
		checkErr error
		file     string // content of the configuration file
		code     int
		want     []string
	}{
		{"the manager refuses", fleet.Errorf(fleet.Denied, "installing the service requires root"), "", cmdenv.ExitNotAllowed, []string{"requires root"}},
		{"the file says otherwise", nil, "version: 1\nlisten: 127.0.0.1:1\nlog:\n  level: debug\n", cmdenv.ExitFailed, []string{
			"conflicts with this command line", `listen is "127.0.0.1:2" from --listen, but "127.0.0.1:1" in the file`, `/var/lib/fleet" by default`,
		}},
		{"the file is wrong", nil, "version: 1\nadvertise: x\nlgo: y\n", cmdenv.ExitUsage, []string{"line 2: advertise", `line 3: unknown key "lgo"`}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := &fakeService{checkErr: tt.checkErr}
			w, dir := withService(t, f)
			if tt.file != "" {
				placeFile(t, w.vars["FLEET_CONFIG"], tt.file)
			}
			key, data := filepath.Join(dir, "k"), filepath.Join(dir, "d")
			code := w.run(t, "init", "--name", "acme", "--root-key", key, "--data-dir", data, "--listen", "127.0.0.1:2")
			if code != tt.code {
				t.Errorf("exit %d, want %d", code, tt.code)
			}
			wantParts(t, w.stderr.String(), tt.want...)
			for _, p := range []string{key, data} {
				if _, err := os.Stat(p); err == nil {
					t.Errorf("%s was created", p)
				}
			}
			if f.called() != "" {
				t.Errorf("calls %s", f.called())
			}
			if b, _ := os.ReadFile(w.vars["FLEET_CONFIG"]); string(b) != tt.file {
				t.Errorf("the configuration file is\n%s", b)
			}
		})
	}
}

func TestWithoutServiceManager(t *testing.T) {
	w := newWorld(t)
	for _, args := range [][]string{
		{"init", "--name", "acme", "--root-key", filepath.Join(shortDir(t), "k")}, {"join"},
	} {
		if code := w.run(t, args...); code != cmdenv.ExitFailed || !strings.Contains(w.stderr.String(), "--foreground") {
			t.Errorf("%v: exit %d: %s", args, code, w.stderr.String())
		}
	}
}

func TestAgentThatDoesNotStayUp(t *testing.T) {
	f := &fakeService{log: []string{"error: cannot listen \x1b[31m"}}
	w, dir := withService(t, f)
	f.start = func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.status = service.Status{Installed: true, Running: true, State: "activating (auto-restart)", Result: "exit-code", Restarts: 1, Config: f.spec.Config}
	}
	code := w.run(t, "init", "--name", "acme", "--root-key", filepath.Join(dir, "k"), "--data-dir", filepath.Join(dir, "d"), "--listen", testcheck.FreeAddress(t))
	if code != cmdenv.ExitFailed {
		t.Errorf("exit %d", code)
	}
	wantParts(t, w.stderr.String(),
		"the host is enrolled and its service is installed, but its agent does not stay running (activating (auto-restart), exit-code)",
		"last lines of the agent's log:\n  error: cannot listen \\x1b[31m\n", "journalctl -u fleet", "systemctl restart fleet",
	)
	// On a data directory that is not enrolled, agent --service suggests fleet init.
	f.start = nil
	if code := w.run(t, "agent", "--service", "--data-dir", filepath.Join(dir, "none")); code != cmdenv.ExitFailed || !strings.Contains(w.stderr.String(), "fleet init") {
		t.Errorf("agent --service without a host: exit %d: %s", code, w.stderr.String())
	}
}

// serveLocal serves a fake agent in dir until the test ends, and returns its socket.
func serveLocal(t *testing.T, dir string, agent localapi.Agent) string {
	socket := filepath.Join(dir, "s")
	l, err := localapi.Listen(socket)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- localapi.Serve(t.Context(), l, agent, slog.New(slog.DiscardHandler)) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return socket
}

// isolatedAgent is an agent that cannot reach any voter.
type isolatedAgent struct{ localapi.Agent }

func (isolatedAgent) LocalStatus() fleet.LocalStatus {
	return fleet.LocalStatus{Name: "host1", HeartbeatAge: -1}
}

func TestAgentWithoutAVoter(t *testing.T) {
	f := &fakeService{status: service.Status{Installed: true, Running: true, State: "active (running)"}}
	w, dir := withService(t, f)
	f.status.Config = w.vars["FLEET_CONFIG"]
	w.ReadyTimeout = 500 * time.Millisecond
	socket := serveLocal(t, dir, isolatedAgent{})
	code := w.run(t, "init", "--name", "acme", "--root-key", filepath.Join(dir, "k"), "--data-dir", filepath.Join(dir, "d"),
		"--listen", testcheck.FreeAddress(t), "--socket", socket)
	if code != cmdenv.ExitNoQuorum || !strings.Contains(w.stderr.String(), "no voter responded within 0.5s; the agent keeps trying") {
		t.Errorf("exit %d: %s", code, w.stderr.String())
	}
	if f.called() != "install restart" { // the service was already running
		t.Errorf("calls %s", f.called())
	}
}
