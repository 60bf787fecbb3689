//go:build lab && linux

package lab_test

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet/node/spec/patchspec"
	"fleet/scripts/lab"
)

//go:embed testdata/patches.sh
var patchesScript string

// patched is what "fleet patch" prints as JSON.
type patched struct {
	Hosts struct{ Compliant, Missing, Critical, Unknown int }
	Nodes []struct {
		Name, Status, Reason string
		Report               *patchspec.Report
	}
}

// patches is a test fleet with an unpatched admin host, desk, which runs the CLI and the
// package mirror.
type patches struct {
	t     testing.TB
	lab   *lab.Lab
	desk  *lab.Host
	hosts []*lab.Host // host1, host2, ...
}

// newPatches creates the fleet and installs the initial versions of the given packages.
func newPatches(t testing.TB, hosts, voters int, packages ...string) *patches {
	t.Helper()
	return newPatchesWithDisk(t, 256<<20, hosts, voters, packages...)
}

func newPatchesWithDisk(t testing.TB, disk int64, hosts, voters int, packages ...string) *patches {
	t.Helper()
	lab.Require(t, "dpkg-deb", "apt-ftparchive", "/usr/bin/python3")
	names := []string{"desk"}
	for i := range hosts {
		names = append(names, fmt.Sprintf("host%d", i+1))
	}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: disk})
	p := &patches{t: t, lab: l, desk: l.Hosts()[0], hosts: l.Hosts()[1:]}
	first := p.hosts[0]
	first.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	first.Fleet("activation", "create", "--limit", fmt.Sprint(hosts), "--token-file", lab.Token).OK()
	first.CopyTo(p.desk, credential)
	p.publish("mirror")
	p.each(p.hosts, func(h *lab.Host) {
		if h != first {
			first.CopyTo(h, lab.Token)
			h.Fleet("join", "--token-file", lab.Token).OK()
		}
		h.WriteFile("/root/patches.sh", patchesScript)
		h.RunIn(lab.Input{Limit: 5 * time.Minute}, append([]string{"sh", "/root/patches.sh", "host", "desk"}, packages...)...).OK()
	})
	if voters > 1 {
		args := []string{"quorum", "add", "--root-key", lab.RootKey, "--yes"}
		for _, h := range p.hosts[1:voters] {
			args = append(args, h.Name())
		}
		first.Fleet(args...).OK()
	}
	return p
}

// publish runs a stage of testdata/patches.sh, which updates the mirror.
func (p *patches) publish(stage ...string) {
	p.t.Helper()
	p.desk.WriteFile("/root/patches.sh", patchesScript)
	p.desk.Run(append([]string{"sh", "/root/patches.sh"}, stage...)...).OK()
}

func (p *patches) each(hosts []*lab.Host, do func(*lab.Host)) {
	p.t.Helper()
	var wg sync.WaitGroup
	slots := make(chan struct{}, 4)
	for _, h := range hosts {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			do(h)
		})
	}
	if wg.Wait(); p.t.Failed() { // Fatal in a worker goroutine does not stop the test's goroutine
		p.t.FailNow()
	}
}

// do runs "fleet patch" on the admin host.
func (p *patches) do(code int, args ...string) *patched {
	p.t.Helper()
	r := p.desk.RunIn(lab.Input{Limit: 20 * time.Minute}, append([]string{"fleet", "patch"}, append(args, "-o", "json")...)...)
	said := new(patched)
	if err := json.Unmarshal([]byte(r.Stdout), said); err != nil || r.Code != code {
		p.t.Fatalf("fleet patch %q: exit code %d, want %d: %v\n%s%s", args, r.Code, code, err, r.Stdout, r.Stderr)
	}
	if args[0] != "status" {
		p.t.Logf("fleet patch %s\n%s", strings.Join(args, " "), r.Stderr)
	}
	return said
}

func (p *patches) same(what string, got, want map[string]string) {
	p.t.Helper()
	if !maps.Equal(got, want) {
		p.t.Errorf("%s:\ngot  %v\nwant %v", what, got, want)
	}
}

// states returns the patch state of each test package on a host.
func (p *patched) states(host string) map[string]string {
	all := map[string]string{}
	for _, n := range p.Nodes {
		if n.Name != host || n.Report == nil {
			continue
		}
		for _, one := range n.Report.Patches {
			if name, ours := strings.CutPrefix(strings.TrimSuffix(strings.TrimSuffix(one.Name, ".all"), ".noarch"), "lab-"); ours {
				all[name] = string(one.State)
			}
		}
	}
	return all
}

// compareUpdates checks that "fleet patch status" lists the same updates as the package
// manager command, which prints a package and version per line.
func (p *patches) compareUpdates(h *lab.Host, command string) {
	p.t.Helper()
	listed := strings.Split(strings.TrimSpace(h.Sh(command).OK().Stdout), "\n")
	slices.Sort(listed)
	p.lab.Wait("fleet patch status to say what the package manager does: "+strings.Join(listed, ", "), time.Minute, func() bool {
		var offered []string
		for _, n := range p.do(0, "status", h.Name()).Nodes {
			if n.Report == nil {
				return false
			}
			for _, one := range n.Report.Of(patchspec.Missing, patchspec.InstalledOther) {
				offered = append(offered, one.Name[:strings.LastIndexByte(one.Name, '.')]+" "+one.Offered)
			}
		}
		slices.Sort(offered)
		return slices.Equal(offered, listed)
	})
	p.t.Logf("%s:\n%s\n%s", h.Name(), strings.Join(listed, "\n"), p.desk.Fleet("patch", "status", h.Name(), "--by", "patch").OK().Stdout)
}

// TestPatches installs from a test repository with the real apt. It covers security updates,
// other updates and common package failures.
func TestPatches(t *testing.T) {
	t.Parallel()
	p := newPatches(t, 2, 1, "lab-secure", "lab-plain", "lab-rejected", "lab-held", "lab-script", "lab-preinst", "lab-asks", "lab-needs")
	sick := p.hosts[1]
	sick.Sh("apt-mark hold lab-held; echo 'changed by hand' >/etc/lab-asks.conf").OK()

	p.publish("updates")
	p.do(0, "scan", "host2")
	p.compareUpdates(sick, `apt list --upgradable 2>/dev/null | sed -n 's,/[^ ]* \([^ ]*\).*, \1,p'`)

	// The approval delay starts when the fleet first sees a version: here, when another host installed it.
	baseline := func(rules string) {
		p.desk.WriteFile("/root/mine.yaml", "kind: baseline\nOperatingSystem: DEBIAN\nPatchGroups: [sick]\n"+rules)
		p.desk.Fleet("baseline", "put", "/root/mine.yaml").OK()
	}
	baseline("ApprovalRules: [{Classification: Security, ApproveAfterDays: 3}]\n")
	p.desk.Fleet("node", "label", "host2", "PatchGroup=sick").OK()
	p.hosts[0].Sh("apt-get update && NEEDRESTART_SUSPEND=1 apt-get install -y lab-secure && touch -d '5 days ago' /var/lib/dpkg/info/lab-secure.list").OK()
	p.hosts[0].Run("touch", "/var/lib/dpkg/status").OK() // the agent may have cached the packages before that date was set
	p.hosts[0].CollectInventory()
	p.lab.Wait("the host to hear since when the fleet knows a version", time.Minute, func() bool {
		states := p.do(0, "scan", "host2").states("host2")
		return states["secure"] == "Missing" && states["asks"] == "InstalledOther"
	})

	baseline("ApprovalRules: [{Classification: Security}]\nRejectedPatches: [lab-rejected]\n")
	p.desk.WriteFile("/root/before", "touch /root/drained\n")
	p.desk.WriteFile("/root/after", "rm /root/drained; echo x >>/root/served\n")
	p.same("installed", p.do(2, "install", "host2", "--before", "/root/before", "--after", "/root/after", "--watch", "2s", "--yes").states("host2"), map[string]string{
		"held": "Missing", "needs": "Failed", "script": "Failed", "preinst": "Failed", "rejected": "InstalledOther", "plain": "InstalledOther",
	})
	sick.Sh("test -e /root/drained && test -e /etc/lab-asks.conf.dpkg-dist && grep -q 'by hand' /etc/lab-asks.conf").OK()
	sick.Sh("dpkg -P --force-all lab-script lab-preinst lab-needs; dpkg --audit").OK()
	p.do(0, "scan", "host2")
	sick.Sh("! test -e /root/drained && test $(wc -l </root/served) = 1").OK()

	// A host whose --after hook failed stays drained until a later command runs the hook successfully.
	p.desk.WriteFile("/root/after", "test -e /root/mended\n")
	drained := p.do(2, "install", "host1", "--only", "lab-rejected", "--after", "/root/after", "--watch", "2s", "--yes").Nodes[0].Report
	p.hosts[0].Sh("touch /root/mended").OK()
	if back := p.do(0, "scan", "host1").Nodes[0].Report; drained.Drained == "" || back.Drained != "" {
		t.Errorf("drained: %q, and when its script succeeds %q", drained.Drained, back.Drained)
	}
}

// TestPatchFailuresAreReported checks that failures are contained and reported: a scan that
// fails on some hosts, and a package that fails on a host that reboots for another package.
func TestPatchFailuresAreReported(t *testing.T) {
	t.Parallel()
	p := newPatches(t, 4, 1, "lab-needs", "lab-library")
	p.publish("updates")
	p.publish("library", "1.1")
	p.hosts[3].PowerOff()
	p.same("after the restart", p.do(2, "install", "host2", "--watch", "2s", "--yes").states("host2"), map[string]string{"needs": "Failed"})

	p.hosts[2].Sh("rm /etc/os-release; echo ID=alpine >/etc/os-release").OK()
	p.lab.Wait("host4 to be lost", 3*time.Minute, func() bool { return !strings.Contains(p.desk.Fleet("node", "ls", "host4").OK().Stdout, "Online") })
	ends := map[string]string{}
	for _, n := range p.do(2, "scan").Nodes {
		ends[n.Name] = cmp.Or(n.Status, n.Reason)
	}
	p.same("scanned", ends, map[string]string{"host1": "Success", "host2": "Success", "host3": "Failed", "host4": "the host is offline"})
}

// TestPatchRollout patches LAB_HOSTS hosts, including three voters. An update that breaks a
// service must stop at the canaries. A good one that requires reboots must reach all hosts
// without losing quorum. Hosts of one cluster are never patched at the same time, even by
// concurrent commands.
func TestPatchRollout(t *testing.T) {
	t.Parallel()
	n := 12
	if text := os.Getenv("LAB_HOSTS"); text != "" {
		var err error
		if n, err = strconv.Atoi(text); err != nil || n < 8 {
			t.Fatalf("LAB_HOSTS=%s: expected a number of at least 8", text)
		}
	}
	p := newPatches(t, n, 3, "lab-daemon", "lab-library", "lab-plain")
	for i, h := range p.hosts[3:] { // the first is the canary; the rest form clusters of two
		if i > 0 {
			p.desk.Fleet("node", "label", h.Name(), fmt.Sprintf("cluster=c%d", (i-1)/2)).OK()
		}
	}
	// The canary and one of the others have a baseline of their own.
	p.desk.WriteFile("/root/eager.yaml", "kind: baseline\nOperatingSystem: DEBIAN\nPatchGroups: [eager]\nApprovalRules: [{EnableNonSecurity: true}]\n")
	p.desk.Fleet("baseline", "put", "/root/eager.yaml").OK()
	for _, name := range []string{"host4", "host8"} {
		p.desk.Fleet("node", "label", name, "PatchGroup=eager").OK()
	}
	p.desk.WriteFile("/root/before", "echo begin $(date +%s.%N) >>/root/times\n")
	p.desk.WriteFile("/root/after", "echo end $(date +%s.%N) >>/root/times\n")
	install := []string{"install", "--all", "--canary", "host4", "--concurrency", "50%", "--before", "/root/before", "--after", "/root/after", "--watch", "2s", "--yes"}

	p.publish("broken-daemon")
	for range 2 { // the second time the canary has nothing to install
		for _, h := range p.do(2, install...).Nodes {
			if h.Name != "host4" || !strings.Contains(h.Reason, "lab-daemon") {
				t.Errorf("the rollout reached %s: %s", h.Name, h.Reason)
			}
		}
	}

	p.publish("mended-daemon")
	p.publish("library", "1.1")
	p.publish("plain")
	boots := map[string]string{}
	for _, h := range p.hosts {
		boots[h.Name()] = h.ReadFile("/proc/sys/kernel/random/boot_id")
	}
	stop := make(chan struct{})
	var asking sync.WaitGroup
	answers, slowest := 0, time.Duration(0)
	asking.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Second):
				began := time.Now()
				p.desk.Fleet("node", "ls", "--timeout", "20s").OK()
				answers, slowest = answers+1, max(slowest, time.Since(began))
			}
		}
	})
	// A second command patches a host while its cluster peer is being patched. It can wait for
	// the rollout to patch both hosts, which may take longer than the default delivery time.
	var other *lab.Proc
	asking.Go(func() {
		p.lab.Wait("host5 to begin", 5*time.Minute, func() bool { return p.hosts[4].Sh("test -e /root/times").Code == 0 })
		other = p.desk.Start("fleet", "run", "host6", "--deliver-within", "10m", "--document", patchspec.Document,
			"Operation=Install", "RebootOption=NoReboot", "InstallOverrideList=lab-plain",
			"Before=echo begin $(date +%s.%N) >>/root/times; sleep 5", "After=echo end $(date +%s.%N) >>/root/times")
	})
	good := p.do(0, install...)
	close(stop)
	asking.Wait()
	defer func() { t.Logf("the other command:\n%s", other.Log()) }()
	p.lab.Wait("the other command to end", time.Minute, func() bool { return !other.Running() })
	t.Logf("%d queries succeeded during the rollout, the slowest in %s", answers, slowest)
	if good.Hosts.Compliant != n || answers == 0 {
		t.Errorf("hosts: %+v", good.Hosts)
	}
	var all []period
	for _, h := range p.hosts {
		if h.ReadFile("/proc/sys/kernel/random/boot_id") == boots[h.Name()] {
			t.Errorf("%s was not restarted", h.Name())
		}
		h.Sh("grep -qx 1.1 /usr/share/lab-library/version && systemctl is-active lab-daemon lab-library && dpkg --audit").OK()
		all = append(all, periods(t, h)...)
	}
	checkApart(t, p, all)
	for _, i := range []int{4, 6, 8} { // patched through their own baseline or by the second command
		p.hosts[i-1].Sh("grep -qx 1.1 /usr/share/lab-plain/version").OK()
	}
}

// period is a time in which a host was out of service.
type period struct {
	host       string
	begin, end float64
}

// periods returns the outages that a host logged.
func periods(t *testing.T, h *lab.Host) (all []period) {
	t.Helper()
	for line := range strings.Lines(h.ReadFile("/root/times")) {
		var what string
		var at float64
		if _, err := fmt.Sscan(line, &what, &at); err != nil {
			t.Fatalf("%s: %q: %v", h.Name(), line, err)
		}
		if what == "begin" {
			all = append(all, period{h.Name(), at, 0})
		} else {
			all[len(all)-1].end = at
		}
	}
	return all
}

// checkApart checks that outages never overlap within a cluster or among voters, but do
// overlap otherwise.
func checkApart(t *testing.T, p *patches, all []period) {
	t.Helper()
	cluster := map[string]string{}
	for i, h := range p.hosts {
		switch {
		case i < 3:
			cluster[h.Name()] = "voters"
		case i > 3:
			cluster[h.Name()] = fmt.Sprintf("c%d", (i-4)/2)
		}
	}
	slices.SortFunc(all, func(a, b period) int { return cmp.Compare(a.begin, b.begin) })
	together := 0
	for i, a := range all {
		t.Logf("%-7s %-7s out of service from %.1f s to %.1f s", a.host, cluster[a.host], a.begin-all[0].begin, a.end-all[0].begin)
		for _, b := range all[i+1:] {
			if b.begin > a.end || a.host == b.host {
				continue
			}
			if together++; cluster[a.host] == cluster[b.host] {
				t.Errorf("%s and %s of %s were out of service at once", a.host, b.host, cluster[a.host])
			}
		}
	}
	if together == 0 {
		t.Error("no outages overlapped, so concurrency was not tested")
	}
}

// stopScript pauses an installation once, at the step named in /root/stop.
const stopScript = `#!/bin/sh
[ "$(cat /root/stop 2>/dev/null)" = "$1" ] || exit 0
mv /root/stop /root/reached
while ! [ -e /root/go ]; do sleep 0.2; done
`

// newTroubles returns a fleet with one extra host per fault. All hosts need one update whose
// installation can be paused at each step.
func newTroubles(t *testing.T, troubles int) *patches {
	t.Helper()
	p := newPatches(t, 1+troubles, 1, "lab-daemon", "lab-library")
	p.publish("step", "1.0")
	p.each(p.hosts[1:], func(h *lab.Host) {
		h.WriteFile("/root/stop-at", stopScript)
		h.Sh("chmod 755 /root/stop-at; apt-get update && NEEDRESTART_SUSPEND=1 apt-get install -y lab-step").OK()
	})
	p.publish("step", "1.1")
	p.desk.WriteFile("/root/before", "touch /root/drained; /root/stop-at before\n")
	p.desk.WriteFile("/root/after", "/root/stop-at after; rm /root/drained; echo x >>/root/served\n")
	return p
}

// install runs "fleet patch install" for one host and returns the outcome.
func (p *patches) install(h *lab.Host, more ...string) (status, reason string, code int) {
	p.t.Helper()
	args := []string{"fleet", "patch", "install", h.Name(), "--before", "/root/before", "--after", "/root/after", "--watch", "2s", "--yes", "-o", "json"}
	r := p.desk.RunIn(lab.Input{Limit: 15 * time.Minute}, append(args, more...)...)
	var said patched
	if err := json.Unmarshal([]byte(r.Stdout), &said); err != nil || len(said.Nodes) != 1 {
		p.t.Errorf("%s: exit code %d: %v\n%s%s", h.Name(), r.Code, err, r.Stdout, r.Stderr)
		return
	}
	return said.Nodes[0].Status, said.Nodes[0].Reason, r.Code
}

// cancel cancels a command and waits until the host receives the cancellation.
func (p *patches) cancel(h *lab.Host, id string) {
	p.desk.Fleet("command", "cancel", id, "--detach").OK()
	p.lab.Wait("the cancel to arrive", time.Minute, func() bool { return h.Sh("journalctl -u fleet | grep -q 'command cancelled'").Code == 0 })
}

// checkHealthy checks that the package database is consistent and the host is in service.
func checkHealthy(h *lab.Host, version string) {
	h.Sh("dpkg --audit; ls -A /var/lib/dpkg/updates").OK().Has("^$")
	h.Sh(`dpkg-query -W -f '${db:Status-Abbrev}${Version}' lab-step; test -e /root/drained && echo ", drained"`).Has("^ii " + version + "$")
}

// TestPatchCutOff cuts a host's power at each step of an installation. The command must resume
// after boot and report the correct result.
func TestPatchCutOff(t *testing.T) {
	t.Parallel()
	steps := []string{"before", "download", "unpack", "configure", "after", "report"}
	p := newTroubles(t, len(steps))
	var all sync.WaitGroup
	for i, step := range steps {
		h := p.hosts[1+i]
		at := map[string]string{"report": "after"}[step]
		h.WriteFile("/root/stop", cmp.Or(at, step)+"\n")
		reached := "test -e /root/reached"
		if step == "download" {
			h.WriteFile("/etc/apt/apt.conf.d/zz-slow", `Acquire::http::Dl-Limit "100";`)
			reached = "ls /var/cache/apt/archives/partial/lab-step*"
		}
		all.Go(func() {
			var status, reason string
			var code int
			var rollout sync.WaitGroup
			rollout.Go(func() { status, reason, code = p.install(h) })
			p.lab.Wait(step, 3*time.Minute, func() bool { return h.Sh(reached).Code == 0 })
			if step == "report" { // the installation finishes, but its result cannot be delivered
				p.lab.Isolate(h)
				h.Sh("touch /root/go")
				p.lab.Wait("the end of the installation", time.Minute, func() bool { return h.Sh("pgrep -f [_]_patch").Code == 1 })
			}
			was := strings.TrimSpace(h.Sh(`dpkg-query -W -f '${db:Status-Abbrev}${Version}' lab-step`).Stdout)
			h.PowerOff()
			if step == "report" {
				p.lab.Join(h, p.hosts[0])
				p.lab.Join(h, p.desk) // compliance is unknown while the mirror is unreachable
			}
			h.Boot()
			h.Sh("rm -f /etc/apt/apt.conf.d/zz-slow")
			rollout.Wait()
			t.Logf("%-9s cut off with %q; then %s %s, exit code %d", step, was, status, reason, code)
			if status != "Success" || code != 0 {
				t.Errorf("%s: %s %s, exit code %d", step, status, reason, code)
			}
			checkHealthy(h, "1.1")
			if status, reason, code = p.install(h); code != 0 {
				t.Errorf("%s, a second time: %s %s, exit code %d", step, status, reason, code)
			}
		})
	}
	all.Wait()
}

// TestPatchTroubles covers common host failures. Each must end in a defined state with a
// consistent package database, and a retry must succeed once the fault is gone.
func TestPatchTroubles(t *testing.T) {
	t.Parallel()
	lab.Require(t, "needrestart")
	// lock makes another process lock the package database.
	lock := func(h *lab.Host, seconds int) (end func()) {
		other := h.Start("/usr/bin/python3", "-c", fmt.Sprintf(`import fcntl, time
f = open("/var/lib/dpkg/lock-frontend", "w")
fcntl.lockf(f, fcntl.LOCK_EX)
open("/root/held", "w")
time.sleep(%d)`, seconds))
		h.Sh("until test -e /root/held; do sleep 0.1; done").OK()
		return func() { other.Signal(syscall.SIGKILL) }
	}
	agent := func(h *lab.Host) string { return h.Run("systemctl", "show", "-P", "MainPID", "fleet").OK().Stdout }
	troubles := []struct {
		name           string
		begin          func(p *patches, h *lab.Host) (end func())
		during         func(p *patches, h *lab.Host) // runs while a package is being configured
		status, reason string
	}{
		{name: "a lock that is let go", status: "Success", begin: func(_ *patches, h *lab.Host) func() {
			lock(h, 40)
			return func() {}
		}},
		{name: "a lock that is kept", status: "Failed", reason: "is another process using it", begin: func(_ *patches, h *lab.Host) func() { return lock(h, 3600) }},
		{name: "a full disk", status: "Failed", reason: "space", begin: func(_ *patches, h *lab.Host) func() {
			h.FillDisk("/root")
			return func() { h.FreeDisk("/root") }
		}},
		{name: "cancelled", status: "Cancelled", begin: func(_ *patches, _ *lab.Host) func() { return func() {} }, during: func(p *patches, h *lab.Host) {
			id := strings.Fields(p.desk.Fleet("patch", "history", h.Name(), "-o", "name").OK().Stdout)[0]
			p.cancel(h, id)
			h.Sh("touch /root/go").OK()
		}},
		{name: "needrestart", status: "Success", begin: func(_ *patches, h *lab.Host) func() {
			h.WriteFile("/etc/needrestart/conf.d/lab.conf", "$nrconf{restart} = 'a';\n")
			h.Sh("chmod 644 /etc/needrestart/conf.d/lab.conf").OK()
			before := agent(h)
			return func() {
				h.Run("needrestart", "-b", "-r", "l").Has("NEEDRESTART-SVC: lab-library") // needrestart would have restarted this service
				if after := agent(h); after != before {
					t.Errorf("the agent was restarted: %s, previously %s", after, before)
				}
			}
		}},
	}
	p := newTroubles(t, len(troubles))
	p.publish("library", "1.1")
	var all sync.WaitGroup
	for i, c := range troubles {
		h := p.hosts[1+i]
		all.Go(func() {
			end := c.begin(p, h)
			if c.during != nil {
				h.WriteFile("/root/stop", "configure\n")
				all.Go(func() {
					p.lab.Wait("a package to be set up", 3*time.Minute, func() bool { return h.Sh("test -e /root/reached").Code == 0 })
					c.during(p, h)
				})
			}
			began := time.Now()
			status, reason, code := p.install(h, "--reboot", "never")
			t.Logf("%s: after %s %s %s, exit code %d", c.name, time.Since(began).Round(time.Second), status, reason, code)
			if status != c.status || !strings.Contains(reason, c.reason) {
				t.Errorf("%s: %s %s", c.name, status, reason)
			}
			h.Sh("dpkg --audit; ls -A /var/lib/dpkg/updates; ls /root/drained 2>/dev/null").Has("^$")
			end()
			if status, reason, code = p.install(h, "--reboot", "never"); code != 0 {
				t.Errorf("%s, when it is over: %s %s, exit code %d", c.name, status, reason, code)
			}
			checkHealthy(h, "1.1")
		})
	}
	all.Wait()
}

// TestPatchLeftOpen covers a failed --after hook. A later installation without hooks must still run it.
func TestPatchLeftOpen(t *testing.T) {
	t.Parallel()
	p := newTroubles(t, 1)
	h := p.hosts[1]
	p.desk.WriteFile("/root/after", "dpkg-query -W lab-step | grep -q '1[.]2' && rm /root/drained\n")
	if status, reason, _ := p.install(h, "--reboot", "never"); status != "Failed" {
		t.Fatalf("with a script that fails: %s %s", status, reason)
	}

	p.publish("step", "1.2")
	p.do(0, "install", h.Name(), "--reboot", "never", "--watch", "2s", "--yes")
	checkHealthy(h, "1.2")
}
