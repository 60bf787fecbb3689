//go:build upgrade

package upgrade

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// Timeouts, generous enough for a busy machine.
const (
	patience = 3 * time.Minute
	poll     = 100 * time.Millisecond
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// world is a fleet of processes on loopback.
type world struct {
	t        *testing.T
	dir      string
	binaries map[string]string // by version
	hosts    []*host
	cred     identity.Credential

	recipient  string // public key that backups are encrypted to
	oldCommand string // sent before the upgrade
}

type host struct {
	w          *world
	name       string
	addr       string
	version    string
	cmd        *exec.Cmd
	ended      chan struct{}
	lastStatus string // output of the last readiness check
}

// fleet runs the command line of a version.
func (w *world) fleet(version string, args ...string) ([]byte, error) {
	return w.fleetAs("credential", version, args...)
}

// command is the CLI of a version, with a credential file in the fleet's directory.
func (w *world) command(credential, version string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(w.t.Context(), w.binaries[version], args...)
	cmd.Env = append(os.Environ(), "FLEET_CREDENTIAL="+filepath.Join(w.dir, credential), "HOME="+w.dir, "XDG_CONFIG_HOME=")
	return cmd
}

func (w *world) fleetAs(credential, version string, args ...string) ([]byte, error) {
	cmd := w.command(credential, version, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("fleet %s: %w\n%s", strings.Join(args, " "), err, stderr.String())
	}
	return out, err
}

func (w *world) mustFleet(version string, args ...string) []byte {
	w.t.Helper()
	out, err := w.fleet(version, args...)
	check(w.t, err)
	return out
}

// runLines runs command lines with the previous version. Their arguments cannot contain spaces.
func (w *world) runLines(lines ...string) {
	w.t.Helper()
	for _, line := range lines {
		if _, err := w.fleet("previous", strings.Fields(line)...); err != nil {
			w.t.Error(err)
		}
	}
}

func (w *world) wantError(what string, err error, text string) {
	w.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		w.t.Errorf("%s: got %v, want an error with %q", what, err, text)
	}
}

// connect returns a client of one voter.
func (w *world) connect(h *host) *client.Client {
	api, err := client.Open(w.t.Context(), w.cred, client.Options{Addresses: []string{h.addr}})
	check(w.t, err)
	return api
}

func (w *world) await(what string, f func() bool) {
	w.t.Helper()
	for deadline := time.Now().Add(patience); !f(); time.Sleep(poll) {
		if time.Now().After(deadline) {
			w.t.Fatalf("waited %s for %s\n%s", patience, what, w.logs())
		}
	}
}

func (h *host) data() string   { return filepath.Join(h.w.dir, h.name) }
func (h *host) socket() string { return filepath.Join(h.data(), "fleet.sock") }
func (h *host) log() string    { return filepath.Join(h.w.dir, h.name+".log") }

// newHost returns a host that has not joined yet. Its agent is killed when the test ends.
func (w *world) newHost(name string) *host {
	h := &host{w: w, name: name, addr: testcheck.FreeAddress(w.t)}
	w.t.Cleanup(func() {
		if h.cmd != nil {
			_ = h.cmd.Process.Kill()
			<-h.ended
		}
	})
	return h
}

// join enrolls the host with a version, and starts it.
func (h *host) join(version, tokenFile string) {
	h.w.t.Helper()
	h.w.mustFleet(version, "join", "--enroll-only", "--data-dir", h.data(), "--node-name", h.name, "--advertise", h.addr, "--token-file", tokenFile)
	h.start(version)
	h.w.await(h.name+" to hear from the quorum", h.ready)
}

// start runs the host with a version.
func (h *host) start(version string) {
	h.w.t.Helper()
	log, err := os.OpenFile(h.log(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	check(h.w.t, err)
	defer log.Close()
	cmd := exec.Command(h.w.binaries[version], "agent", "--data-dir", h.data(), "--listen", h.addr, "--advertise", h.addr)
	cmd.Dir = h.w.dir
	cmd.Stdout, cmd.Stderr = log, log
	check(h.w.t, cmd.Start())
	ended := make(chan struct{})
	h.cmd, h.version, h.ended = cmd, version, ended
	go func() {
		_ = cmd.Wait() // the log shows why it exited
		close(ended)
	}()
}

// stop shuts the host down gracefully.
func (h *host) stop() {
	h.w.t.Helper()
	_ = h.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-h.ended:
	case <-time.After(patience):
		_ = h.cmd.Process.Kill()
		<-h.ended
		h.w.t.Fatalf("%s did not stop\n%s", h.name, h.w.logs())
	}
}

func (h *host) ready() bool {
	out, err := h.w.fleet(h.version, "status", "-o", "json", "--socket", h.socket())
	h.lastStatus = fmt.Sprintf("%s\n%v", out, err)
	return err == nil && bytes.Contains(out, []byte(`"QuorumReachable": true`))
}

// serves reports whether a client can read the current state at this host's address. A restarted
// voter reports ready, and accepts the clients that it knows, before it has caught up with the log.
func (h *host) serves() bool {
	api, err := client.Open(h.w.t.Context(), h.w.cred, client.Options{Addresses: []string{h.addr}})
	if err == nil {
		err = api.Call(h.w.t.Context(), "DescribeNodes", fleet.DescribeNodesRequest{}, new(fleet.DescribeNodesResult))
		api.Close()
	}
	h.lastStatus = fmt.Sprint(err)
	return err == nil
}

// logs returns the tail of each host's log.
func (w *world) logs() string {
	var all strings.Builder
	for _, h := range w.hosts {
		b, _ := os.ReadFile(h.log())
		fmt.Fprintf(&all, "--- %s (%s)\n%s\nits status: %s\n", h.name, h.version, b[max(0, len(b)-2000):], h.lastStatus)
	}
	return all.String()
}

// newWorld starts a fleet of the version "previous" with four hosts, of which three vote.
func newWorld(t *testing.T, binaries map[string]string) *world {
	t.Helper()
	dir, err := os.MkdirTemp("", "fleetup") // short, because socket paths are limited to 107 bytes
	check(t, err)
	w := &world{t: t, dir: dir, binaries: binaries}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("kept: %s", dir)
		} else {
			_ = os.RemoveAll(dir)
		}
	})
	for n := range 4 {
		w.hosts = append(w.hosts, w.newHost("h"+strconv.Itoa(n+1)))
	}
	first := w.hosts[0]
	credential, key, token := filepath.Join(dir, "credential"), filepath.Join(dir, "root.key"), filepath.Join(dir, "token")
	w.mustFleet("previous", "init", "--name", "mixed", "--enroll-only", "--data-dir", first.data(), "--node-name", first.name,
		"--advertise", first.addr, "--root-key", key, "--credential", credential, "--operator", "tester")
	first.start("previous")
	w.await("h1 to lead", first.ready)
	w.mustFleet("previous", "activation", "create", "--limit", "3", "--label", "env=prod", "--token-file", token)
	for _, h := range w.hosts[1:] {
		h.join("previous", token)
	}
	w.mustFleet("previous", "quorum", "add", "h2", "h3", "--root-key", key, "--yes")
	w.cred, err = identity.LoadCredential(credential)
	check(t, err)
	w.cred.Addresses = []string{first.addr, w.hosts[1].addr, w.hosts[2].addr}
	return w
}

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

// write creates a file in the fleet's directory, and returns its path.
func (w *world) write(name, content string) string {
	w.t.Helper()
	path := w.path(name)
	check(w.t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(w.t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// stopAll stops the hosts in order, so the voters do not hear from h4 while it shuts down.
func (w *world) stopAll() {
	for _, h := range w.hosts {
		h.stop()
	}
}
