//go:build lab && linux

package lab_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/scripts/lab"
)

const (
	bootID      = "/proc/sys/kernel/random/boot_id"
	windowLimit = 10 * time.Minute // timeout of each wait; the machine may be busy
)

// TestWindows patches with real apt while no client runs. Hosts 1 to 3 are voters, and host9
// is outside the patch group.
func TestWindows(t *testing.T) {
	t.Parallel()
	lab.Require(t)
	p := newPatches(t, 9, 3, "lab-daemon", "lab-library", "lab-plain")

	p.sundayNight()
	p.failingCanary()
	p.slowScripts()
	p.deadMirror()
}

// sundayNight runs "patch two at a time, then check" on a schedule.
func (p *patches) sundayNight() {
	t, off := p.t.(*testing.T), p.hosts[7]
	off.PowerOff()
	p.desk.Fleet("node", "label", "host[1-6,8]", "PatchGroup=prod").OK()
	p.publish("library", "1.1")
	p.publish("plain") // only the group's baseline approves it
	p.desk.WriteFile("/root/prod.yaml", "kind: baseline\nOperatingSystem: DEBIAN\nPatchGroups: [prod]\nApprovalRules: [{EnableNonSecurity: true}]\n")
	p.desk.Fleet("baseline", "put", "/root/prod.yaml").OK()
	p.desk.WriteFile("/root/before", "echo begin $(date +%s.%N) >>/root/times\n")
	p.desk.WriteFile("/root/after", "echo end $(date +%s.%N) >>/root/times\n")
	boots := map[*lab.Host]string{}
	for _, h := range p.hosts {
		if h != off {
			boots[h] = h.ReadFile(bootID)
		}
	}
	p.lab.Wait("host8 to be offline", windowLimit, func() bool { return !strings.Contains(p.desk.Fleet("node", "ls", "host8").OK().Stdout, "Online") })
	leader := p.lab.WaitLeader(p.desk, nil, time.Minute)

	due := time.Now().Add(20 * time.Second).Truncate(time.Second)
	p.show("window", "put", "sunday", "--schedule", due.UTC().Format("at(2006-01-02T15:04:05)"), "--duration", "1h", "--label", "PatchGroup=prod",
		"--patch", "--concurrency", "2", "--watch", "2s", "--before", "/root/before", "--after", "/root/after",
		"--", "systemctl is-active lab-library && date +%s.%N >>/root/checked").OK()
	p.desk.Fleet("node", "label", "host7", "PatchGroup=prod").OK()
	// Wait for the last task by polling a file, to prove that the window runs without a client.
	p.lab.Wait("the check", windowLimit, func() bool { return p.hosts[3].HasFile("/root/checked") })
	p.ended("sunday")
	p.show("window", "history", "sunday").Has(`\bIncomplete +7 succeeded, 1 offline \(host8\)`)

	var all []period
	for _, h := range p.hosts[:7] {
		h.Sh("dpkg --audit; dpkg-query -W -f '${db:Status-Abbrev}${Version} ' lab-library lab-plain").Has(`^ii 1\.1 ii 1\.1 $`)
		if all = append(all, periods(t, h)...); h.ReadFile(bootID) == boots[h] {
			t.Errorf("%s did not reboot", h.Name())
		}
	}
	slices.SortFunc(all, func(a, b period) int { return cmp.Compare(a.begin, b.begin) })
	var order []string
	var busy []int // how many hosts were out of service when each began, itself included
	for i, a := range all {
		t.Logf("%s was out of service from %.1f s to %.1f s", a.host, a.begin-float64(due.Unix()), a.end-float64(due.Unix()))
		order = append(order, a.host)
		busy = append(busy, 1+len(slices.DeleteFunc(slices.Clone(all[:i]), func(b period) bool { return b.end < a.begin })))
	}
	if len(all) != 7 || all[0].begin < float64(due.Unix()) || order[0] != "host4" || slices.Max(order[4:]) != "host3" || order[6] != leader.Name() {
		t.Fatalf("order %v; want the canary host4, the others, the voters, and last %s", order, leader.Name())
	}
	if busy[1] != 1 || slices.Max(busy) != 2 || slices.Max(busy[4:]) != 1 {
		t.Errorf("hosts at a time: %v; want the canary and the voters alone, and otherwise two", busy)
	}
	for _, h := range p.hosts[:7] {
		h.Sh(fmt.Sprintf("awk '$1 > %f { n++ } END { exit n != 1 || NR != 1 }' /root/checked", all[6].end)).OK()
	}

	off.Boot()
	off.WaitReady()
	for _, h := range p.hosts[7:] {
		h.Sh("ls /root/times /root/checked 2>/dev/null; dpkg-query -W -f '${Version} ' lab-library lab-plain").Has(`^1\.0 1\.0 $`)
	}
	p.show("patch", "history").Has(`Install +Success +1 +0 +window sunday: patch \(canaries\)`)
	p.lab.Wait("the results in the inventory", windowLimit, func() bool { return p.do(0, "status").Hosts.Compliant == 7 })
	p.show("patch", "status", "--by", "patch").Has(`7 compliant, 0 missing .* 2 unknown`)
	p.show("patch", "history", "host7", "--packages").Has(`host7 +lab-library.all +upgrade +1.0 +1.1 +Success +rebooted`)
}

// failingCanary starts a detached rollout whose canary fails, using a lease with the patcher role.
func (p *patches) failingCanary() {
	p.publish("broken-daemon")
	p.desk.Fleet("lease", "create", "ci", "--role", "patcher", "--until", "1h", "--new", "/root/ci").OK()
	id := p.show("patch", "install", "host[4-7]", "--canary", "host7", "--watch", "2s", "--detach", "--yes", "--credential", "/root/ci").OK().Stdout
	run := p.ended(strings.TrimSpace(id))
	if run.Status != fleet.ExecutionFailed || !slices.Equal(run.Failed, []string{"host7"}) || run.Hosts.NotStarted != 3 {
		p.t.Errorf("the rollout: %+v", run)
	}
	for i, version := range []string{"1.0", "1.0", "1.0", "1.1"} {
		p.hosts[3+i].Run("grep", "-qx", version, "/usr/share/lab-daemon/version").OK()
	}
}

// slowScripts blocks dpkg in a maintainer script and triggers each event that could interrupt it.
func (p *patches) slowScripts() {
	p.publish("step", "1.0")
	p.each(p.hosts[3:], func(h *lab.Host) {
		h.WriteFile("/root/stop-at", stopScript+"touch /root/finished\n")
		h.Sh("chmod 755 /root/stop-at; apt-get update && NEEDRESTART_SUSPEND=1 apt-get install -y lab-step && echo configure >/root/stop").OK()
	})
	p.publish("step", "1.1")
	p.publish("library", "1.2")
	p.publish("mended-daemon")
	p.desk.WriteFile("/root/after", "echo x >>/root/served\n")

	reached := func(hosts ...*lab.Host) (first *lab.Host) {
		p.lab.Wait("the maintainer script", windowLimit, func() bool {
			i := slices.IndexFunc(hosts, func(h *lab.Host) bool { return h.HasFile("/root/reached") })
			first = hosts[max(i, 0)]
			return i >= 0
		})
		return first
	}
	outlast := func(d time.Duration) {
		end := time.Now().Add(d)
		p.lab.Wait("the deadline to pass", windowLimit, func() bool { return time.Now().After(end) })
	}
	window := func(name, nodes, reboot string) {
		p.desk.Fleet("window", "put", name, "--node", nodes, "--duration", "1m", "--cutoff", "30s", "--patch", "--only", "lab-step,lab-library,lab-daemon",
			"--canary", "0", "--concurrency", "1", "--reboot", reboot, "--watch", "2s", "--after", "/root/after").OK()
		p.desk.Fleet("window", "run", name, "--detach").OK()
	}
	detach := func(h *lab.Host, more ...string) (run, command string) {
		args := []string{"patch", "install", h.Name(), "--only", "lab-step", "--reboot", "never", "--after", "/root/after", "--detach", "--yes"}
		run = strings.TrimSpace(p.desk.Fleet(append(args, more...)...).OK().Stdout)
		reached(h)
		return run, string(p.execution(run).Steps[0].CommandId)
	}
	finish := func(h *lab.Host, run string, want fleet.ExecutionStatus) fleet.ExecutionView {
		h.Sh("touch /root/go").OK()
		e := p.ended(run)
		if e.Status != want {
			p.t.Errorf("%s: %+v; want %s", h.Name(), e, want)
		}
		checkHealthy(h, "1.1")
		h.Sh("cat /root/served").Has(`^x\n$`)
		return e
	}

	var all sync.WaitGroup
	all.Go(func() { // patching and its reboot survive the cutoff, the window's end, "window stop" and "window rm"
		h := p.hosts[6]
		name, boot := "on-"+h.Name(), h.ReadFile(bootID)
		window(name, h.Name(), "if-needed")
		reached(h)
		id := p.execution(name).ExecutionId
		outlast(time.Minute)
		p.desk.Fleet("window", "stop", name).OK()
		p.desk.Fleet("window", "rm", name).OK()
		outlast(5 * time.Second)
		if e := finish(h, id, fleet.ExecutionCancelled); e.Hosts.Succeeded != 1 || h.ReadFile(bootID) == boot {
			p.t.Errorf("%s must reboot and succeed: %+v", h.Name(), e)
		}
		h.Sh("test -e /root/finished").OK()
	})
	all.Go(func() { // a power cut after the cutoff; the second host never starts
		hosts := p.hosts[7:]
		window("crash", "host[8-9]", "never")
		h := reached(hosts...)
		outlast(30 * time.Second)
		h.PowerOff()
		h.Boot()
		if e := finish(h, "crash", fleet.ExecutionCutOff); e.Hosts.Succeeded != 1 || e.Hosts.NotStarted != 1 {
			p.t.Errorf("after the power cut: %+v", e)
		}
		hosts[1-slices.Index(hosts, h)].Sh("test -e /root/stop && grep -qx 1.0 /usr/share/lab-step/version").OK()
	})
	all.Go(func() { // the command times out during the installation
		h := p.hosts[3]
		run, command := detach(h, "--timeout", "2m") // long enough for dpkg to start, even on a busy machine
		outlast(2 * time.Minute)
		finish(h, run, fleet.ExecutionFailed)
		h.Sh("test -e /root/finished").OK()
		p.desk.Fleet("command", "show", command).Has("timed out after 2m0s")
	})
	all.Go(func() { // the command is cancelled, and the agent then restarts and finds that in its journal
		h := p.hosts[5]
		run, command := detach(h)
		p.cancel(h, command)
		h.Sh("kill -9 $(systemctl show -P MainPID fleet)").OK()
		h.WaitReady()
		outlast(5 * time.Second)
		finish(h, run, fleet.ExecutionCancelled)
		h.Sh("test -e /root/finished").OK()
	})
	all.Wait()
}

// deadMirror scans hosts that cannot refresh their package lists.
func (p *patches) deadMirror() {
	p.desk.Run("systemctl", "stop", "lab-mirror").OK()
	p.desk.Fleet("window", "put", "scan", "--node", "host[4-5]", "--duration", "1h", "--scan").OK()
	p.show("window", "run", "scan").Want(2).Has(`2 failed \(host\[4-5\]\)`)
	p.lab.Wait("both hosts to be unknown", windowLimit, func() bool { return p.do(0, "status", "host[4-5]").Hosts.Unknown == 2 })
	p.show("patch", "status", "host[4-5]", "--by", "patch").Has(`host\[4-5\]  unknown: cannot refresh the package sources`)
}

// show runs fleet on the admin host and logs its output.
func (p *patches) show(args ...string) lab.Result {
	p.t.Helper()
	r := p.desk.Fleet(args...)
	p.t.Logf("$ fleet %s\n%s%s", strings.Join(args, " "), r.Stderr, r.Stdout)
	return r
}

// execution returns the run with an ID, or the newest one of a window; it is empty without a quorum.
func (p *patches) execution(name string) fleet.ExecutionView {
	var all fleet.DescribeExecutionsResult
	_ = json.Unmarshal([]byte(p.desk.Fleet("window", "history", "-o", "json").Stdout), &all)
	for _, e := range all.Executions {
		if e.ExecutionId == name || e.Name == name {
			return e
		}
	}
	return fleet.ExecutionView{}
}

func (p *patches) ended(name string) (e fleet.ExecutionView) {
	p.t.Helper()
	p.lab.Wait("the end of "+name, windowLimit, func() bool {
		e = p.execution(name)
		return e.Status != "" && e.Status.Final()
	})
	p.show("window", "show", e.ExecutionId)
	return e
}
