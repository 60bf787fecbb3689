//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// resourceHost is a fleet of one host, which is its own package mirror.
type resourceHost struct {
	*lab.Host
	t   testing.TB
	lab *lab.Lab
}

func newResourceHost(t testing.TB) *resourceHost {
	t.Helper()
	lab.Require(t, "dpkg-deb", "apt-ftparchive", "/usr/bin/python3")
	l := lab.New(t, lab.Options{Hosts: 1, Systemd: true, Disk: 256 << 20})
	h := &resourceHost{l.Hosts()[0], t, l}
	h.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	h.WriteFile("/root/patches.sh", patchesScript)
	h.slowly("sh", "/root/patches.sh", "mirror").OK()
	h.slowly("sh", "/root/patches.sh", "host", h.Name()).OK()
	return h
}

func (h *resourceHost) slowly(args ...string) lab.Result {
	h.t.Helper()
	return h.RunIn(lab.Input{Limit: 5 * time.Minute}, args...)
}

// command turns "Service Name=x" into a command line.
func (h *resourceHost) command(line string) []string {
	return append([]string{"fleet", "run", h.Name(), "--document"}, strings.Fields("Fleet-"+line)...)
}

func (h *resourceHost) unchanged(line string) {
	h.t.Helper()
	h.slowly(h.command(line)...).OK().Has(`\Aunchanged: .*\n1 Success`)
}

// changes requires that a check predicts a change, a run makes it, and a second run does nothing.
func (h *resourceHost) changes(line, expression string) {
	h.t.Helper()
	h.slowly(h.command(line + " Check=True")...).OK().Has(`\A(would change: .*\n)+1 Success`)
	h.slowly(h.command(line)...).OK().Has(`(?m)^changed: ` + expression)
	h.unchanged(line)
}

func (h *resourceHost) fails(line, expression string) {
	h.t.Helper()
	if r := h.slowly(h.command(line)...).Has(expression); r.Code == 0 || strings.Contains(r.Stdout, "changed: ") {
		h.t.Errorf("%s: exit code %d, want a failure\n%s%s", line, r.Code, r.Stdout, r.Stderr)
	}
}

func TestPackageAndServiceResources(t *testing.T) {
	t.Parallel()
	h := newResourceHost(t)
	for _, part := range []struct {
		name string
		test func(*resourceHost)
	}{{"packages", testPackages}, {"interruptions", testPackageInterruptions}, {"services", testServices}} {
		t.Run(part.name, func(t *testing.T) {
			h.lab.In(t)
			part.test(&resourceHost{h.Host, t, h.lab})
		})
	}
}

func testPackages(h *resourceHost) {
	h.Sh("rm /var/lib/apt/lists/*Packages*").OK() // as in a new image
	h.changes("Package Name=lab-plain,lab-secure", `package lab-plain and 1 more: install lab-secure.all 1.0$`)
	h.WriteFile("/etc/lab-plain.conf", "edited\n")
	h.slowly("sh", "/root/patches.sh", "plain").OK()
	h.unchanged("Package Name=lab-plain")
	h.changes("Package Name=lab-plain State=latest", `package lab-plain: upgrade lab-plain.all 1.0 -> 1.1$`)
	h.Sh("cat /etc/lab-plain.conf /usr/share/lab-plain/version").OK().Has("^edited\n1.1\n$")

	h.Sh("systemctl stop lab-mirror").OK()
	h.fails("Package Name=lab-plain State=latest", "cannot refresh the package sources")
	h.changes("Package Name=lab-plain State=absent", `package lab-plain: remove lab-plain.all 1.1$`)
	h.Sh("dpkg -l lab-plain").OK().Has(`(?m)^rc `)
	h.Sh("systemctl start lab-mirror; until ss -ltn | grep -q :8000; do sleep 0.2; done").OK()
	h.fails("Package Name=--purge", "invalid package")
}

// A transaction survives a restart of the agent and a cancel, and is finished after a power loss.
func testPackageInterruptions(h *resourceHost) {
	h.WriteFile("/root/stop-at", "#!/bin/sh\n[ $1 = configure ] || exit 0\ntouch /root/began\nuntil rm /root/go 2>/dev/null; do sleep 0.2; done\nrm /root/began\n")
	h.Sh("chmod +x /root/stop-at; sh /root/patches.sh step 1").OK()
	h.slowly(h.command("Package Name=lab-step")...).OK()
	during := func(version string, interrupt func()) *lab.Proc {
		h.slowly("sh", "/root/patches.sh", "step", version).OK()
		run := h.Start(h.command("Package Name=lab-step=" + version)...)
		h.lab.Wait("the package's script", 5*time.Minute, func() bool { return h.HasFile("/root/began") })
		interrupt()
		h.WriteFile("/root/go", "")
		h.lab.Wait("the command", 5*time.Minute, func() bool { return !run.Running() && !h.HasFile("/root/began") })
		h.lab.Wait("dpkg", 5*time.Minute, func() bool { return h.Run("flock", "-n", "/var/lib/fleet/patch/lock", "true").Code == 0 })
		h.unchanged("Package Name=lab-step=" + version)
		return run
	}
	run := during("2", func() {
		h.slowly("systemctl", "restart", "fleet").OK()
		h.WaitReady()
	})
	run.WaitLog(`changed: package lab-step: upgrade lab-step.all 1 -> 2`)
	run = during("3", func() {
		h.Start("fleet", "command", "cancel", h.ReadFile("/var/lib/fleet/patch/holder")).WaitLog("waiting for")
		time.Sleep(12 * time.Second) // longer than other processes have between SIGTERM and SIGKILL
		h.Sh("pgrep -x dpkg").OK()
	})
	run.WaitLog(`(?i)cancelled`)
	during("4", func() {
		h.PowerOff()
		h.Boot()
		h.WaitReady()
	})
}

func testServices(h *resourceHost) {
	const sleeps, installs = "[Service]\nExecStart=/bin/sleep infinity\n", "[Install]\nWantedBy=multi-user.target\n"
	for name, text := range map[string]string{
		"app.service":      sleeps + installs + "Alias=other.service\n",
		"each@.service":    sleeps + installs,
		"static.service":   sleeps,
		"listens.service":  sleeps,
		"listens.socket":   "[Socket]\nListenStream=/run/listens\n",
		"indirect.service": "[Unit]\nRequires=indirect.socket\n" + sleeps + "[Install]\nAlso=indirect.socket\n",
		"indirect.socket":  "[Socket]\nListenStream=/run/indirect\n[Install]\nWantedBy=sockets.target\n",
		"timed.service":    sleeps,
		"timed.timer":      "[Timer]\nOnCalendar=yearly\n[Install]\nWantedBy=timers.target\n",
		"slow.service":     "[Service]\nType=oneshot\nExecStart=/bin/sleep 600\n",
		"waits.service":    "[Unit]\nAfter=slow.service\n" + sleeps,
		"once.service":     "[Service]\nType=oneshot\nExecStart=/bin/true\n",
		"dies.service":     "[Service]\nExecStart=/bin/false\n",
		"loops.service":    "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/false\nRestart=always\nRestartSec=0.5\n",
		"limited.service":  "[Unit]\nStartLimitIntervalSec=1h\nStartLimitBurst=1\n[Service]\nExecStart=/bin/false\nRestart=always\n",
		"skipped.service":  "[Unit]\nConditionPathExists=/nowhere\n" + sleeps,
	} {
		h.WriteFile("/etc/systemd/system/"+name, text)
	}
	h.Sh("systemctl mask masked; systemctl start limited listens.socket listens; until systemctl -q is-failed limited; do sleep 0.2; done").OK()

	h.changes("Service Name=app Enabled=true", `service app: enable \(was disabled\)$`)
	h.Sh("systemctl is-active app").Has("^inactive")
	h.changes("Service Name=other", `service other: start \(was inactive\)$`)
	h.changes("Service Name=other.service State=Stopped Enabled=False", `service other: stop`)
	h.Sh("systemctl is-active app; systemctl is-enabled app").Has("^inactive\ndisabled\n$")
	h.changes("Service Name=each@one State=running Enabled=True", `service each@one: enable`)
	h.changes("Service Name=listens State=stopped", `service listens: stop listens.socket$`)
	h.changes("Service Name=indirect Enabled=True", `service indirect: enable indirect.socket \(was disabled\)$`)
	h.changes("Service Name=indirect Enabled=False", `service indirect: disable indirect.socket \(was enabled\)$`)
	h.Sh("systemctl start --no-block slow; systemctl start --no-block waits").OK()
	h.changes("Service Name=waits State=stopped", `service waits: stop \(was waiting to start\)$`)
	h.Sh("systemctl stop slow; systemctl start timed.timer").OK()
	h.fails("Service Name=timed Enabled=True", "is static")
	h.Sh("systemctl enable timed.timer").OK()
	h.unchanged("Service Name=timed Enabled=True")
	h.WriteFile("/etc/systemd/system/limited.service", "[Unit]\nStartLimitIntervalSec=1h\nStartLimitBurst=1\n"+sleeps)
	h.changes("Service Name=limited", `service limited: start \(was failed`)

	for _, name := range []string{"nowhere", "masked", "static"} {
		h.unchanged("Service State=stopped Enabled=False Name=" + name)
	}
	for line, cause := range map[string]string{
		"nowhere": "does not exist", "nowhere Enabled=True": "does not exist", "masked": "is masked", "masked Enabled=True": "is masked",
		"static Enabled=True": "is static", "each@": "is a template", "once": "oneshot", "skipped": "start condition",
		"dies": "did not stay running", "loops": "did not stay running", "app*": "invalid service", "app Enabled=maybe": "invalid value",
		"fleet State=stopped": "refusing", "fleet Enabled=False": "refusing",
	} {
		h.fails("Service Name="+line, cause)
	}
	h.changes("Service Name=loops State=stopped", `service loops: stop`)
}
