package loopback

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/liveness"
)

var (
	scaleBinary   = flag.String("scale-binary", "", "the fleet binary of BenchmarkScale")
	scaleHosts    = flag.String("scale-hosts", "1000 10000", "its fleet sizes")
	scaleLimit    = flag.Duration("scale-limit", time.Hour, "its time limit for each size")
	scaleProfiles = flag.String("scale-profiles", "", "a directory for profiles of its leader, which slow it down a little")
	scaleHold     = flag.Bool("scale-hold", false, "after measuring, keep its fleet until the time limit, for profiling")
)

// BenchmarkScale measures three real voters with thousands of lightweight hosts; docs/reference/performance.md
// has the method. It fails if an answer is missing or the load causes an election.
func BenchmarkScale(b *testing.B) {
	if *scaleBinary == "" {
		b.Skip("run by: make bench-scale")
	}

	sizes := strings.Fields(*scaleHosts)
	results := &scaleTable{rows: map[string][]float64{}}
	for _, size := range sizes {
		hosts, err := strconv.Atoi(size)
		testcheck.NoError(b, err)
		passed := b.Run(size, func(b *testing.B) {
			ctx, cancel := context.WithTimeout(b.Context(), *scaleLimit)
			defer cancel()
			m := &scaleRun{scaleFleet: startScaleFleet(ctx, b, *scaleBinary), hosts: hosts, results: results}
			if *scaleHold {
				fmt.Printf("FLEET_CREDENTIAL=%s/credential FLEET_SOCKET=%s\n", m.dir, m.voters[0].socket())
				defer func() { <-ctx.Done() }()
			}
			m.measure()
		})
		if !passed {
			return
		}
	}

	results.print(sizes)
}

// A scaleTable has a row for each measurement, with a value for each size of the fleet.
type scaleTable struct {
	names []string // in the order of measuring
	rows  map[string][]float64
}

// print prints the table in Markdown. The last column compares the last size with the first.
func (t *scaleTable) print(sizes []string) {
	fmt.Printf("\n| hosts | %s | growth |\n|%s\n", strings.Join(sizes, " | "), strings.Repeat("---|", len(sizes)+2))
	for _, name := range t.names {
		values, line := t.rows[name], "| "+name
		for _, v := range values {
			line += " | " + figure(v)
		}
		line += " |"
		if values[0] > 0 {
			line += fmt.Sprintf(" %.1f", values[len(values)-1]/values[0])
		}
		fmt.Println(line, "|")
	}
}

func figure(v float64) string {
	if v >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

// A scaleRun measures one size of the fleet.
type scaleRun struct {
	*scaleFleet
	hosts   int // lightweight ones only
	results *scaleTable
	peak    float64 // highest resident memory of any voter, in MB
}

// realHosts is the three voters and one complete agent.
const realHosts = 4

func (m *scaleRun) record(name string, value float64) {
	t := m.results
	if t.rows[name] == nil {
		t.names = append(t.names, name)
	}
	t.rows[name] = append(t.rows[name], value)
	fmt.Printf("%d hosts: %s: %s\n", m.hosts, name, figure(value))
}

func (m *scaleRun) measure() {
	agent := m.enrol("agent", "join", "--token-file", m.token("agent", 1))
	leader, elections := m.leader(), m.elections()
	m.enrolHosts(leader)

	var idleCores float64
	m.profiled("idle", leader, func() { idleCores = m.idle(leader, agent) })
	m.commands(leader, idleCores)
	m.listings(leader)

	// It takes minutes to notice a frozen agent, so the gateway is measured meanwhile.
	thaw := m.freeze(agent)
	m.gateway(leader)
	thaw()

	m.collectGarbage()
	m.counted("patch window", 1, leader, func() { m.patchWindow(leader) })

	m.notePeak() // the leader's is lost when it is killed
	m.collectGarbage()
	m.failover(leader)
	m.notePeak()
	m.record("peak memory of any voter, MB", m.peak)

	extra := m.elections() - elections - 1
	m.record("elections caused by load", float64(extra))
	if extra != 0 {
		m.b.Errorf("%d elections besides the one after the kill, want none", extra)
	}
}

func (m *scaleRun) enrolHosts(leader *agentProcess) {
	var wall, cpu float64
	m.profiled("enrolment", leader, func() { wall, cpu = timed(leader, func() { m.addHosts(m.hosts) }) })
	m.record("enrolment, s", wall)
	m.record("enrolment, leader CPU, s", cpu)

	// Wait for the newest hosts to download the host list, at 1,000 rows per heartbeat.
	settled := time.Now().Add(time.Duration(m.hosts/1000+3) * liveness.HeartbeatInterval)
	m.collectGarbage()
	sleep.For(m.ctx, time.Until(settled))
}

// commands measures the first command on all hosts, and then later ones.
func (m *scaleRun) commands(leader *agentProcess, idleCores float64) {
	var wall, cpu float64
	m.profiled("first", leader, func() { wall, cpu = timed(leader, m.runOnAll) })
	m.record("first command, s", wall)
	m.record("first command, leader CPU for each host, ms", cpu*1000/float64(m.hosts))

	m.collectGarbage()
	m.counted("later commands", medianRounds, leader, func() {
		m.profiled("later", leader, func() { wall, cpu = medians(leader, m.runOnAll) })
	})
	m.record("later commands, s", wall)
	m.record("later commands, leader CPU for each host, ms", cpu*1000/float64(m.hosts))
	m.record("the same without the idle load, ms", (cpu-idleCores*wall)*1000/float64(m.hosts))
}

// listings measures the CLI commands that print a row for each host.
func (m *scaleRun) listings(leader *agentProcess) {
	var wall float64
	m.profiled("hosts", leader, func() {
		wall, _ = medians(leader, func() { m.expect(m.hosts+realHosts, " Online ", "node", "ls") })
	})
	m.record("`node ls`, s", wall)

	scanned := m.hosts - m.hosts/unscannedEvery
	m.profiled("patches", leader, func() {
		wall, _ = medians(leader, func() { m.expect(scanned, "AWS-DebianDefaultPatchBaseline", "patch", "status", "-o", "csv") })
	})
	m.record("`patch status`, s", wall)
}

// idle measures a period in which every host must send a heartbeat. It returns the leader's load.
func (m *scaleRun) idle(leader, agent *agentProcess) (cores float64) {
	written, agentCPU := leader.proc("io", "wchar"), agent.cpu()
	wall, cpu := timed(leader, func() { sleep.For(m.ctx, rpc.MaxQuiet+liveness.HeartbeatInterval) })

	m.record("idle leader, % of a core", 100*cpu/wall)
	m.record("idle leader, written to sockets and files, kB/s", (leader.proc("io", "wchar")-written)/1000/wall)
	m.record("idle leader, memory, MB", leader.proc("status", "VmRSS")*1024/1e6)
	m.record("idle leader, open files", float64(leader.openFiles()))
	m.record("idle agent, % of a core", 100*(agent.cpu()-agentCPU).Seconds()/wall)
	m.record("idle agent, `RssAnon`, MiB", agent.proc("status", "RssAnon")/1024)
	return cpu / wall
}

// freeze stops an agent's process, whose kernel still answers keepalive probes. thaw waits until
// the agent has been shown as offline, and continues it.
func (m *scaleRun) freeze(agent *agentProcess) (thaw func()) {
	testcheck.NoError(m.b, agent.cmd.Process.Signal(syscall.SIGSTOP))
	frozen, took := time.Now(), make(chan time.Duration, 1)
	go func() {
		for sleep.For(m.ctx, 5*time.Second) {
			if out, _ := m.cli("node", "ls", "agent"); strings.Contains(out, "ConnectionLost") {
				break
			}
		}
		took <- time.Since(frozen)
	}()

	return func() {
		m.record("agent frozen: until it is shown as offline, s", (<-took).Seconds())
		testcheck.NoError(m.b, agent.cmd.Process.Signal(syscall.SIGCONT))
		m.await(time.Second, 1, " Online ", "node", "ls", "agent")
	}
}

// gateway lists all hosts with the AWS CLI, which follows the pages.
func (m *scaleRun) gateway(leader *agentProcess) {
	if _, err := exec.LookPath("aws"); err != nil {
		m.b.Error("the gateway is not measured:", err)
		return
	}

	for _, list := range []struct{ service, operation, query string }{
		{"ssm", "describe-instance-information", "InstanceInformationList[].InstanceId"},
		{"ssm", "get-inventory", "Entities[].Id"},
		{"ssm", "list-resource-compliance-summaries", "ResourceComplianceSummaryItems[].ResourceId"},
		{"ec2", "describe-instances", "Reservations[].Instances[].InstanceId"},
	} {
		args := []string{"aws", "--", "aws", list.service, list.operation, "--query", list.query, "--output", "json"}
		var wall float64
		m.profiled(list.operation, leader, func() {
			wall, _ = timed(leader, func() { m.expect(m.hosts+realHosts, `"mi-`, args...) })
		})
		m.record(fmt.Sprintf("`aws %s %s`, s", list.service, list.operation), wall)
	}
}

// patchWindow runs a window that installs patches on a tenth of the hosts at a time. Their
// package managers are simulated, and finish at once.
func (m *scaleRun) patchWindow(leader *agentProcess) {
	m.must("window", "put", "patch", "--schedule", "rate(7 days)", "--duration", "3h", "--label", "role=light",
		"--patch", "--concurrency", "10%")

	var wall, cpu float64
	m.profiled("window", leader, func() {
		wall, cpu = timed(leader, func() { m.expect(1, fmt.Sprintf(" %d succeeded\n", m.hosts), "window", "run", "patch") })
	})
	m.record("patch window, s", wall)
	m.record("patch window, leader CPU for each host, ms", cpu*1000/float64(m.hosts))
}

// failover kills the leader and starts it again. Every host must run a command after each event.
func (m *scaleRun) failover(leader *agentProcess) {
	testcheck.NoError(m.b, leader.cmd.Process.Kill())
	killed := time.Now()
	m.await(50*time.Millisecond, 1, "answer of", "run", "host00000", "--", "hostname")
	m.record("leader killed: until one host has run a command, s", time.Since(killed).Seconds())
	m.runOnAll()
	m.record("leader killed: until all hosts have, s", time.Since(killed).Seconds())

	m.collectGarbage()
	restarted := time.Now()
	leader.start()
	for leader.openFiles() < m.hosts && sleep.For(m.ctx, 250*time.Millisecond) {
	}
	m.record("voter restarted: until it has as many open files as hosts, s", time.Since(restarted).Seconds())
	m.runOnAll()
}

func (m *scaleRun) notePeak() {
	for _, v := range m.voters {
		m.peak = max(m.peak, v.proc("status", "VmHWM")*1024/1e6)
	}
}

// runOnAll runs a command on the lightweight hosts, and checks each one's own output.
func (m *scaleRun) runOnAll() {
	answered := map[string]bool{}
	out, err := m.cli("run", "--label", "role=light", "--no-fold", "--", "hostname")
	for line := range strings.Lines(out) {
		if host, output, _ := strings.Cut(strings.TrimSpace(line), ": "); output == "answer of "+host {
			answered[host] = true
		}
	}
	if len(answered) != m.hosts || err != nil {
		m.b.Errorf("%d hosts answered, want %d (error: %v)", len(answered), m.hosts, err)
	}
}

// expect requires that a CLI command succeeds, and prints text count times.
func (m *scaleRun) expect(count int, text string, args ...string) {
	out, err := m.cli(args...)
	if got := strings.Count(out, text); got != count || err != nil {
		m.b.Errorf("fleet %s: %q appears %d times, want %d (%v):\n%.1000s", strings.Join(args, " "), text, got, count, err, out)
	}
}

// profiled runs work, and with -scale-profiles profiles a process meanwhile, in slices of five seconds.
func (m *scaleRun) profiled(name string, p *agentProcess, work func()) {
	var done atomic.Bool
	var profiler sync.WaitGroup
	defer profiler.Wait()
	defer done.Store(true)
	profiler.Go(func() {
		for i := 1; *scaleProfiles != "" && !done.Load(); i++ {
			file := filepath.Join(*scaleProfiles, fmt.Sprintf("%d-%s-%d.pprof", m.hosts, name, i))
			if _, err := m.cli("debug", "profile", "cpu", "--for", "5s", "--socket", p.socket(), "--file", file); err != nil {
				m.b.Error(err)
				return
			}
		}
	})

	work()
	m.saveMemoryProfiles(name, p)
}

func (m *scaleRun) saveMemoryProfiles(phase string, p *agentProcess) {
	if *scaleProfiles == "" {
		return
	}
	for _, kind := range []string{"heap", "goroutine"} {
		file := filepath.Join(*scaleProfiles, fmt.Sprintf("%d-%s-after-%s.pprof", m.hosts, kind, phase))
		m.must("debug", "profile", kind, "--socket", p.socket(), "--file", file)
	}
}

// timed returns the seconds that work takes, and all CPU time of a process during it.
func timed(p *agentProcess, work func()) (wall, cpu float64) {
	began, used := time.Now(), p.cpu()
	work()
	return time.Since(began).Seconds(), (p.cpu() - used).Seconds()
}

const medianRounds = 3

// medians is like timed, but returns the medians of several rounds.
func medians(p *agentProcess, work func()) (wall, cpu float64) {
	var walls, cpus [medianRounds]float64
	for i := range walls {
		walls[i], cpus[i] = timed(p, work)
	}
	slices.Sort(walls[:])
	slices.Sort(cpus[:])
	return walls[medianRounds/2], cpus[medianRounds/2]
}
