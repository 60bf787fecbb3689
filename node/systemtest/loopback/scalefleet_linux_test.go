package loopback

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
	"fleet/node/transport"
)

// A scaleFleet is real agent processes and groups of lightweight hosts, all on loopback.
type scaleFleet struct {
	b           *testing.B
	ctx         context.Context // kills every process when it ends
	binary, dir string
	voters      []*agentProcess
	collectors  []func() // each makes one group of hosts collect its garbage
}

// An agentProcess is a complete agent, run from the binary under test.
type agentProcess struct {
	f              *scaleFleet
	name, address  string
	metricsAddress string
	cmd            *exec.Cmd
}

// startScaleFleet starts three voters. If the benchmark fails, it keeps their files and logs.
func startScaleFleet(ctx context.Context, b *testing.B, binary string) *scaleFleet {
	f := &scaleFleet{b: b, ctx: ctx, binary: binary, dir: b.TempDir()}
	b.Cleanup(func() {
		if b.Failed() {
			kept := filepath.Dir(f.dir) + "-failed"
			testcheck.NoError(b, os.Rename(f.dir, kept))
			b.Log("the logs are in", kept)
		}
	})

	rootKey := filepath.Join(f.dir, "root.key")
	f.voters = append(f.voters, f.enrol("voter1", "init", "--name", "scale", "--root-key", rootKey, "--operator", "bench",
		"--credential", filepath.Join(f.dir, "credential")))

	token := f.token("voter", 2)
	f.voters = append(f.voters, f.enrol("voter2", "join", "--token-file", token), f.enrol("voter3", "join", "--token-file", token))
	f.must("quorum", "add", "voter2", "voter3", "--root-key", rootKey, "--yes")
	return f
}

// command prepares a process whose environment selects this fleet.
func (f *scaleFleet) command(program string, args ...string) *exec.Cmd {
	var addresses []string
	for _, v := range f.voters {
		addresses = append(addresses, v.address)
	}

	cmd := exec.CommandContext(f.ctx, program, args...)
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + f.dir,
		"FLEET_CREDENTIAL=" + filepath.Join(f.dir, "credential"),
		"FLEET_ADDRESS=" + strings.Join(addresses, ","),
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (f *scaleFleet) cli(args ...string) (string, error) {
	out, err := f.command(f.binary, args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("fleet %s: %w: %.1000s", strings.Join(args, " "), err, exit.Stderr)
	}
	return string(out), err
}

func (f *scaleFleet) must(args ...string) string {
	out, err := f.cli(args...)
	testcheck.NoError(f.b, err)
	return out
}

// await repeats a CLI command until its output has count matches of text.
func (f *scaleFleet) await(pause time.Duration, count int, text string, args ...string) {
	for deadline := time.Now().Add(3 * time.Minute); ; {
		out, err := f.cli(args...)
		got := strings.Count(out, text)
		if got >= count {
			return
		}
		if !sleep.For(f.ctx, pause) || time.Now().After(deadline) {
			f.b.Fatalf("fleet %s: %q appears %d times, want %d (%v)", strings.Join(args, " "), text, got, count, err)
		}
	}
}

// token returns a file with a join token for a number of hosts.
func (f *scaleFleet) token(role string, limit int) string {
	file := filepath.Join(f.b.TempDir(), "token")
	f.must("activation", "create", "--limit", strconv.Itoa(limit), "--label", "role="+role, "--label", "env=prod", "--token-file", file)
	return file
}

// background starts a process that logs to NAME.log, and ends it with the benchmark.
func (f *scaleFleet) background(name string, cmd *exec.Cmd) {
	log, err := os.OpenFile(filepath.Join(f.dir, name+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	testcheck.NoError(f.b, err)
	cmd.Stderr = log
	testcheck.NoError(f.b, errors.Join(cmd.Start(), log.Close()))
	f.b.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
}

// freeAddress returns an unused port on the next agent's loopback address.
func (f *scaleFleet) freeAddress() string {
	tcp, udp, err := transport.Listen(fmt.Sprintf("127.39.0.%d:0", len(f.voters)+1))
	testcheck.NoError(f.b, err)
	testcheck.NoError(f.b, errors.Join(tcp.Close(), udp.Close()))
	return tcp.Addr().String()
}

// enrol runs "fleet init" or "fleet join" for a new host, and starts its agent.
func (f *scaleFleet) enrol(name string, args ...string) *agentProcess {
	p := &agentProcess{f: f, name: name, address: f.freeAddress(), metricsAddress: f.freeAddress()}
	f.must(slices.Concat(args, p.flags(), []string{"--enroll-only", "--node-name", name})...)
	p.start()
	return p
}

func (p *agentProcess) flags() []string {
	return []string{"--data-dir", filepath.Join(p.f.dir, p.name), "--listen", p.address, "--advertise", p.address}
}

func (p *agentProcess) socket() string { return filepath.Join(p.f.dir, p.name, "fleet.sock") }

func (p *agentProcess) start() {
	p.cmd = p.f.command(p.f.binary, append([]string{"agent"}, p.flags()...)...)
	p.cmd.Env = append(p.cmd.Env, "FLEET_METRICS="+p.metricsAddress)
	p.f.background(p.name, p.cmd)
	p.f.await(100*time.Millisecond, 1, `"QuorumReachable": true`, "status", "-o", "json", "--socket", p.socket())
}

// addHosts enrolls lightweight hosts. They keep their files in memory and run at a lower
// priority, because real hosts would not compete with the voters for disk and CPU.
func (f *scaleFleet) addHosts(count int) {
	dir, err := os.MkdirTemp("/dev/shm", "fleet-scale") //nolint:usetesting // b.TempDir is on disk
	testcheck.NoError(f.b, err)
	f.b.Cleanup(func() { testcheck.NoError(f.b, os.RemoveAll(dir)) })

	version := strings.Fields(f.must("version"))[1]
	for first := 0; first < count; first += hostsPerGroup {
		size := min(hostsPerGroup, count-first)
		f.startGroup(hostGroup{Dir: dir, TokenFile: f.token("light", size), Version: version, First: first, Count: size})
	}
}

// startGroup runs TestServeHostGroup in a new process, and waits until all its hosts are ready.
func (f *scaleFleet) startGroup(g hostGroup) {
	group, err := json.Marshal(g)
	testcheck.NoError(f.b, err)
	cmd := f.command("nice", "-n", "10", os.Args[0], "-test.run=^TestServeHostGroup$")
	cmd.Env = append(cmd.Env, hostGroupVariable+"="+string(group), "GOMAXPROCS=1")
	stdin, err := cmd.StdinPipe()
	testcheck.NoError(f.b, err)
	stdout, err := cmd.StdoutPipe()
	testcheck.NoError(f.b, err)
	f.background("hosts", cmd)

	// The process answers each line with "ready", once its hosts are up and it has collected its garbage.
	out := bufio.NewReader(stdout)
	collect := func() {
		_, err := fmt.Fprintln(stdin)
		if line, _ := out.ReadString('\n'); line != "ready\n" {
			rest, _ := out.ReadString(0)
			f.b.Fatalf("hosts %d to %d failed (%v): %s%s", g.First+1, g.First+g.Count, errors.Join(err, f.ctx.Err(), cmd.Wait()), line, rest)
		}
	}
	collect()
	f.collectors = append(f.collectors, collect)
}

// collectGarbage triggers a GC in each process of lightweight hosts, one at a time.
func (f *scaleFleet) collectGarbage() {
	for _, collect := range f.collectors {
		collect()
	}
}

func (f *scaleFleet) leader() *agentProcess {
	var quorum fleet.DescribeQuorumResult
	testcheck.NoError(f.b, json.Unmarshal([]byte(f.must("quorum", "ls", "-o", "json")), &quorum))
	for _, v := range f.voters {
		if slices.ContainsFunc(quorum.Members, func(m fleet.QuorumMember) bool { return m.Leader && m.Name == v.name }) {
			return v
		}
	}
	f.b.Fatalf("the quorum is %+v, want a voter that leads", quorum.Members)
	return nil
}

// elections counts how often a voter has become the leader.
func (f *scaleFleet) elections() (n int) {
	for _, v := range f.voters {
		log, err := os.ReadFile(filepath.Join(f.dir, v.name+".log"))
		testcheck.NoError(f.b, err)
		n += strings.Count(string(log), "leadership acquired")
		n += strings.Count(string(log), "leads the fleet") // the message of older releases
	}
	return n
}

// cpu returns the process's user and system time, from its CPU clock (clock_getcpuclockid).
func (p *agentProcess) cpu() time.Duration {
	var used unix.Timespec
	testcheck.NoError(p.f.b, unix.ClockGettime(int32(^p.cmd.Process.Pid<<3|2), &used))
	return time.Duration(used.Nano())
}

// proc returns a number from a file in /proc/PID.
func (p *agentProcess) proc(file, field string) float64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.cmd.Process.Pid, file))
	testcheck.NoError(p.f.b, err)
	match := regexp.MustCompile(field + `:\s*(\d+)`).FindSubmatch(text)
	if match == nil {
		p.f.b.Fatalf("%s has ended: its %s file in /proc has no %s", p.name, file, field)
	}
	value, err := strconv.ParseFloat(string(match[1]), 64)
	testcheck.NoError(p.f.b, err)
	return value
}

func (p *agentProcess) openFiles() int {
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.cmd.Process.Pid))
	testcheck.NoError(p.f.b, err)
	return len(files)
}
