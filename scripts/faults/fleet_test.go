//go:build faults && unix

package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
)

// processes is a fleet of real processes on loopback addresses.
type processes struct {
	t       *testing.T
	dir     string
	bin     string
	port    int
	witness string // file that commands append to, to count runs independently of fleet
	cred    identity.Credential
	hosts   []*host
	direct  int // maximum targets that the leader delivers to without relays; 0 is the default
}

// host is one fleet process. The first hosts, from h1, are voters.
type host struct {
	f    *processes
	name string
	addr string
	id   fleet.NodeID
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has ended
	log  *os.File
}

// start makes a fleet of processes.
func start(t *testing.T, voters, agents int) *processes {
	t.Helper()
	f := prepare(t, voters+agents)
	f.bootstrap(voters)
	return f
}

// prepare builds the binary with optional extra flags, and defines the hosts.
func prepare(t *testing.T, hosts int, flags ...string) *processes {
	t.Helper()
	f := &processes{t: t, dir: t.TempDir()}
	f.bin, f.witness = filepath.Join(f.dir, "fleet"), filepath.Join(f.dir, "witness")
	build := exec.Command("go", slices.Concat([]string{"build", "-trimpath", "-tags", "failpoints", "-ldflags", "-s -w", "-o", f.bin}, flags, []string{"fleet"})...)
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	f.port = int(netip.MustParseAddrPort(testcheck.FreeAddress(t)).Port())
	for i := range hosts {
		f.hosts = append(f.hosts, &host{f: f, name: fmt.Sprintf("h%d", i+1), addr: fmt.Sprintf("127.0.0.%d:%d", i+1, f.port)})
	}
	t.Cleanup(f.stop)
	return f
}

// bootstrap enrolls and starts the hosts, and makes the first ones voters.
func (f *processes) bootstrap(voters int) {
	t := f.t
	t.Helper()
	h, credential, root := f.hosts, filepath.Join(f.dir, "credential"), filepath.Join(f.dir, "root.key")
	f.fleet("init", "--name", "faults", "--enroll-only", "--data-dir", h[0].data(), "--node-name", h[0].name, "--advertise", h[0].addr,
		"--root-key", root, "--credential", credential, "--operator", "tester")
	var err error
	if f.cred, err = identity.LoadCredential(credential); err != nil {
		t.Fatal(err)
	}
	h[0].start()
	h[0].ready()
	token := filepath.Join(f.dir, "token")
	f.fleet("activation", "create", "--limit", "50", "--token-file", token)
	for _, x := range h[1:] {
		f.fleet("join", "--enroll-only", "--data-dir", x.data(), "--node-name", x.name, "--advertise", x.addr, "--token-file", token)
		x.start()
		x.ready()
	}
	if voters > 1 {
		args := []string{"quorum", "add", "--root-key", root, "--yes"}
		for _, x := range h[1:voters] {
			args = append(args, x.name)
		}
		f.fleet(args...)
	}
	for _, x := range h[:voters] {
		if x != h[0] {
			f.cred.Addresses = append(f.cred.Addresses, x.addr)
		}
	}
	var nodes fleet.DescribeNodesResult
	f.call("DescribeNodes", fleet.DescribeNodesRequest{Brief: true}, &nodes)
	for _, n := range nodes.Nodes {
		for _, x := range h {
			if x.name == n.Name {
				x.id = n.InstanceId
			}
		}
	}
}

// fleet runs the CLI as an operator.
func (f *processes) fleet(args ...string) string {
	f.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd := exec.Command(f.bin, args...)
	cmd.Env = append(os.Environ(), "FLEET_CREDENTIAL="+filepath.Join(f.dir, "credential"), "HOME="+f.dir)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		f.t.Fatalf("fleet %s: %v\n%s%s", strings.Join(args, " "), err, stdout.String(), stderr.String())
	}
	return stdout.String()
}

// client is an operator's client that knows the given hosts, or all voters.
func (f *processes) client(addresses ...string) *client.Client {
	f.t.Helper()
	var failure error
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		c, err := client.Open(f.t.Context(), f.cred, client.Options{Addresses: addresses, Timeout: 10 * time.Second})
		if err == nil {
			return c
		}
		failure = err
	}
	f.t.Fatal(failure)
	return nil
}

// call retries an operation for up to two minutes.
func (f *processes) call(operation string, req, resp any) {
	f.t.Helper()
	c := f.client()
	defer c.Close()
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*time.Minute)
	defer cancel()
	if err := c.Call(ctx, operation, req, resp); err != nil {
		f.t.Fatalf("%s: %v", operation, err)
	}
}

// until waits for a condition.
func (f *processes) until(what string, limit time.Duration, holds func() bool) {
	f.t.Helper()
	for end := time.Now().Add(limit); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			f.t.Fatalf("timed out after %s waiting for: %s", limit, what)
		}
	}
}

// leader waits for a leader other than previous, and returns it.
func (f *processes) leader(previous *host) (leader *host) {
	f.t.Helper()
	f.until("a leader", 2*time.Minute, func() bool {
		c := f.client()
		defer c.Close()
		var q fleet.DescribeQuorumResult
		if c.Call(f.t.Context(), "DescribeQuorum", fleet.DescribeQuorumRequest{}, &q) != nil {
			return false
		}
		for _, m := range q.Members {
			for _, h := range f.hosts {
				if m.Leader && m.InstanceId == h.id && h != previous {
					leader = h
				}
			}
		}
		return leader != nil
	})
	return leader
}

// stop kills all hosts, and prints their logs if the test failed.
func (f *processes) stop() {
	for _, h := range f.hosts {
		if h.cmd == nil {
			continue
		}
		_ = h.cmd.Process.Signal(syscall.SIGCONT)
		_ = h.cmd.Process.Kill()
		<-h.done
		if f.t.Failed() {
			if b, err := os.ReadFile(h.log.Name()); err == nil {
				lines := strings.Split(strings.TrimSpace(string(b)), "\n")
				f.t.Logf("last lines of %s:\n%s", h.name, strings.Join(lines[max(0, len(lines)-15):], "\n"))
			}
		}
	}
}

func (h *host) data() string { return filepath.Join(h.f.dir, h.name) }

func (h *host) traps() string { return filepath.Join(h.f.dir, h.name+".traps") }

func (h *host) start() {
	t := h.f.t
	t.Helper()
	if err := os.MkdirAll(h.traps(), 0o700); err != nil {
		t.Fatal(err)
	}
	log, err := os.OpenFile(filepath.Join(h.f.dir, h.name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	h.log = log
	h.cmd = exec.Command(h.f.bin, "agent", "--data-dir", h.data(), "--listen", h.addr, "--advertise", h.addr)
	h.cmd.Env = append(os.Environ(), "FLEET_FAILPOINTS="+h.traps(), "FLEET_DIRECT="+strconv.Itoa(h.f.direct), "HOME="+h.f.dir)
	h.cmd.Stdout, h.cmd.Stderr = log, log
	if err := h.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	cmd, done := h.cmd, make(chan struct{})
	h.done = done
	go func() {
		_ = cmd.Wait() // it is killed
		_ = log.Close()
		close(done)
	}()
}

// ready waits until the host has heard from a voter since it was started.
func (h *host) ready() {
	h.f.t.Helper()
	h.f.until(h.name+" to hear from the quorum", 2*time.Minute, func() bool {
		cmd := exec.Command(h.f.bin, "status", "-o", "json")
		cmd.Env = append(os.Environ(), "FLEET_SOCKET="+filepath.Join(h.data(), "fleet.sock"), "HOME=/nonexistent")
		out, _ := cmd.Output() // readiness is read from the output
		var s struct{ Host *fleet.LocalStatus }
		return json.Unmarshal(out, &s) == nil && s.Host != nil && s.Host.QuorumReachable
	})
}

// restartAfter restarts a killed host after a delay.
func (h *host) restartAfter(after time.Duration) {
	h.f.t.Helper()
	select {
	case <-time.After(after):
	case <-h.f.t.Context().Done():
	}
	h.start()
	h.ready()
}

func (h *host) pid() int { return h.cmd.Process.Pid }

// kill sends SIGKILL and waits for the process to exit.
func (h *host) kill() {
	_ = h.cmd.Process.Kill() // it may have ended
	<-h.done
}

// endsWithin waits for the end of the process.
func (h *host) endsWithin(limit time.Duration) bool {
	select {
	case <-h.done:
		return true
	case <-time.After(limit):
		return false
	}
}

// trap kills victim when this host reaches a failpoint.
func (h *host) trap(p failpoint.Point, victim *host) { h.arm(p, strconv.Itoa(victim.pid())) }

// mark arms a failpoint only to record that it was reached, which marked reports.
func (h *host) mark(p failpoint.Point) { h.arm(p, "") }

func (h *host) marked(p failpoint.Point) bool {
	h.disarm(p)
	_, err := os.Stat(filepath.Join(h.traps(), string(p)+".hit"))
	return err == nil
}

// disarm removes a failpoint that has not triggered.
func (h *host) disarm(p failpoint.Point) {
	_ = os.Remove(filepath.Join(h.traps(), string(p))) // a triggered failpoint's file was renamed
}

func (h *host) arm(p failpoint.Point, victim string) {
	h.f.t.Helper()
	file := filepath.Join(h.traps(), string(p))
	_ = os.Remove(file + ".hit") // there is none unless the point was hit before
	if err := os.WriteFile(file+".new", []byte(victim), 0o600); err != nil {
		h.f.t.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		h.f.t.Fatal(err)
	}
}

// order sends all hosts a command that appends to the witness file and then sleeps.
func (f *processes) order(takes string) fleet.CommandID {
	f.t.Helper()
	content, _, _ := document.Builtin("AWS-RunShellScript")
	var sent ssm.SendCommandResult
	f.call("SendCommand", ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Targets: []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}}, MaxConcurrency: "100%", MaxErrors: "100%", TimeoutSeconds: 60,
		Parameters: map[string][]string{"commands": {
			"echo $FLEET_COMMAND_ID $FLEET_NODE_ID >> " + f.witness, "sleep " + takes}, "executionTimeout": {"60"}},
	}, &sent)
	return fleet.CommandID(sent.Command.CommandId)
}

// ended waits for a command to finish and returns each host's state.
func (f *processes) ended(id fleet.CommandID) map[fleet.NodeID]string {
	f.t.Helper()
	states := map[fleet.NodeID]string{}
	f.until("the end of "+string(id), 5*time.Minute, func() bool {
		var list ssm.ListCommandInvocationsResult
		f.call("ListCommandInvocations", ssm.ListCommandInvocationsRequest{CommandId: string(id)}, &list)
		for _, inv := range list.CommandInvocations {
			states[fleet.NodeID(inv.InstanceId)] = inv.StatusDetails
			switch inv.StatusDetails {
			case "Pending", "InProgress", "Cancelling", "":
				return false
			}
		}
		return len(list.CommandInvocations) > 0
	})
	return states
}

// runs returns how often a command ran on a host, according to the witness file.
func (f *processes) runs(id fleet.CommandID, node fleet.NodeID) int {
	b, err := os.ReadFile(f.witness)
	if err != nil && !os.IsNotExist(err) {
		f.t.Fatal(err)
	}
	return strings.Count(string(b), string(id)+" "+string(node)+"\n")
}

// seedOf returns a random source seeded from FLEET_SEED or the clock.
func seedOf(t *testing.T) *rand.Rand {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if v, err := strconv.ParseUint(os.Getenv("FLEET_SEED"), 10, 64); err == nil {
		seed = v
	}
	t.Logf("FLEET_SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// number returns a positive integer from an environment variable, or a default.
func number(name string, otherwise int) int {
	if v, err := strconv.Atoi(os.Getenv(name)); err == nil && v > 0 {
		return v
	}
	return otherwise
}
