//go:build lab && linux

package lab_test

// These tests compare what fleet reports about a host's secrets, reboots, upgrades and removal with
// the host itself.

import (
	"regexp"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// newServiceFleet returns a fleet whose agents are systemd services. Its first host is the only voter.
func newServiceFleet(t *testing.T, names ...string) *lab.Lab {
	t.Helper()
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: 256 << 20})
	installServices(l)
	return l
}

// runCase runs one case of a lab's test, so that its failure does not hide the others.
func runCase(t *testing.T, l *lab.Lab, name string, test func()) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		l.In(t)
		test()
	})
}

// awaitShell is waitUntil for conditions that can take a minute.
func awaitShell(l *lab.Lab, h *lab.Host, line string) {
	l.Wait(h.Name()+": "+line, 2*time.Minute, func() bool { return h.Sh(line).Code == 0 })
}

// A program keeps its secrets through a restart of the agent, and is named once they are rotated.
func TestSecretsOfPrograms(t *testing.T) {
	t.Parallel()
	l := newServiceFleet(t, "ctl", "web")
	ctl, web := l.Host("ctl"), l.Host("web")
	ctl.Sh("echo one | fleet param put /shop/password --secret && fleet param grant /shop --all").OK()

	// Like a container, the reader sees the directory through a bind mount.
	readsAfterRestart := func() {
		web.Sh("umount /mnt; mount --bind /run/fleet /mnt && systemctl restart fleet").OK()
		web.WaitReady()
		web.Sh("FLEET_SOCKET=/mnt/fleet.sock fleet param get /shop/password").OK().Has("one")
	}
	runCase(t, l, "a mounted socket directory", readsAfterRestart)

	runCase(t, l, "the unit file of release 0.5.0", func() {
		web.Sh("sed -i /^RuntimeDirectoryPreserve/d /etc/systemd/system/fleet.service && systemctl daemon-reload && systemctl restart fleet").OK()
		awaitShell(l, web, "systemctl show fleet | grep -x RuntimeDirectoryPreserve=yes")

		readsAfterRestart()
	})

	runCase(t, l, "a program with the old value", func() {
		web.Sh("systemd-run --unit shop fleet param exec /shop -- sleep infinity").OK()
		awaitShell(l, web, "grep -z PASSWORD=one /proc/$(systemctl show -p MainPID --value shop)/environ")
		web.Sh("systemctl restart fleet").OK()
		web.WaitReady()
		web.Sh("! fleet status 2>&1 | grep sleep").OK()

		ctl.Sh("echo two | fleet param put /shop/password --secret").OK()

		awaitShell(l, web, "fleet status 2>&1 | grep 'sleep (PID [0-9]*) .*/shop/password'")
		awaitShell(l, ctl, "fleet status -o json | grep 'web: ParametersOutdated'")
		web.Sh("systemctl restart shop").OK()
		awaitShell(l, web, "! fleet status 2>&1 | grep sleep")
	})

	runCase(t, l, "a script with the old value", func() {
		ctl.Fleet("state", "put", "copy", "--node", "web", "--", "fleet param get /shop/password >/etc/password").OK()
		awaitShell(l, ctl, "fleet state show copy --strict")

		ctl.Sh("echo three | fleet param put /shop/password --secret").OK()

		web.Sh("grep two /etc/password").OK()
		ctl.Fleet("state", "show", "copy", "--strict").Want(2).Has("/shop/password is now version 3")
	})

	runCase(t, l, "uninstall removes the drop-in", func() {
		web.Fleet("uninstall", "--yes").OK()

		web.Sh("test ! -e /etc/systemd/system/fleet.service.d").OK()
	})
}

// Each host but one boots with another defect, which systemd can see. Only that one may succeed.
func TestDegradedBoot(t *testing.T) {
	t.Parallel()
	l := newServiceFleet(t, "ctl", "healthy", "mount", "late", "others")

	// The file /run/first disappears at the reboot.
	const install = "\n[Install]\nWantedBy=multi-user.target\n"
	const volume = "[Unit]\nAssertPathExists=/run/first\n[Mount]\nWhat=tmpfs\nWhere=/srv/data\nType=tmpfs\n"
	units := map[string]map[string]string{
		"healthy": {
			"app.service":   "[Service]\nExecStart=/bin/sleep infinity" + install,
			"setup.service": "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true" + install,
			// It needs a second attempt after a boot, as if the network were late.
			"retry.service": "[Service]\nRestart=always\nRestartSec=15\n" +
				"ExecStart=/bin/sh -c 'test -e /run/first && exec sleep infinity; touch /run/first; exit 1'" + install,
		},
		"mount": {
			"srv-data.mount": volume,
			"db.service":     "[Unit]\nRequiresMountsFor=/srv/data\n[Service]\nExecStart=/bin/sleep infinity" + install,
		},
		"late": {
			"late.service": "[Service]\nExecStart=/bin/sh -c 'test -e /run/first && exec sleep infinity; sleep 5; exit 1'" + install,
		},
		"others": {
			"manual.service": "[Service]\nExecStart=/bin/sleep infinity\n", // it cannot be enabled
			"loop.service": "[Service]\nRestart=always\n" +
				"ExecStart=/bin/sh -c 'test -e /run/first && exec sleep infinity; sleep 8; exit 1'" + install,
			"firewall.service": "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/test -e /run/first" + install,
			"api.socket":       "[Socket]\nListenStream=/run/api\nAccept=yes\nExecStartPre=/bin/test -e /run/first" + install,
			"api@.service":     "[Service]\nExecStart=/bin/cat\n",
			"srv-data.mount":   volume + install,
		},
	}
	for host, files := range units {
		h := l.Host(host)
		h.Sh("touch /run/first").OK()
		for name, text := range files {
			h.WriteFile("/etc/systemd/system/"+name, text)
		}
		delete(files, "api@.service")
		for name := range files {
			h.Run("systemctl", "enable", "--now", name).OK()
		}
	}
	l.Host("healthy").Sh("systemd-run sleep infinity && mount -t tmpfs by-hand /mnt").OK() // neither is meant to return

	r := l.Host("ctl").RunIn(lab.Input{Limit: 8 * time.Minute},
		"fleet", "reboot", "--all", "--exclude", "ctl", "--concurrency", "100%", "--max-errors", "100%", "--yes")

	for _, want := range []string{
		`healthy: rebooted`, `1 Success`, `3 Failed`,
		`mount! .*db.service \(dead\)`,
		`late! .*late.service \(failed\)`,
		`others! .*manual.service \(dead, not enabled\)`,
		`others! .*loop.service \(keeps restarting\)`,
		`others! .*firewall.service \(failed\)`,
		`others! .*api.socket \(failed\)`,
		`others! .*srv-data.mount \(dead\)`,
	} {
		if output := r.Stdout + r.Stderr; !regexp.MustCompile(want).MatchString(output) {
			t.Errorf("no %q in:\n%s", want, output)
		}
	}
	l.Host("healthy").Sh("systemctl is-active app setup retry | uniq").Has(`\Aactive\n\z`)

	// A repeated reboot has nothing to compare with, and says so.
	l.Host("ctl").RunIn(lab.Input{Limit: 4 * time.Minute}, "fleet", "reboot", "late", "--yes").OK().Has(`not checked: .*late.service`)
}

// A host that is removed, or removes fleet, stops its commands and reports the ports that will open.
func TestRemoval(t *testing.T) {
	t.Parallel()
	lab.Require(t, "nft")
	l := newServiceFleet(t, "ctl", "removed", "leaves", "purged")
	ctl := l.Host("ctl")

	const sleeps = "pgrep -xf 'sleep 1234'"
	startCommand := func(h *lab.Host) {
		ctl.Fleet("run", h.Name(), "--detach", "--", "sleep 1234").OK()
		awaitShell(l, h, sleeps)
	}

	runCase(t, l, "node rm", func() {
		h := l.Host("removed")
		startCommand(h)

		r := ctl.Fleet("node", "rm", h.Name(), "--yes").OK()

		awaitShell(l, h, "! "+sleeps)
		r.Has("fleet unenroll HOST")
	})

	runCase(t, l, "uninstall", func() {
		h := l.Host("purged")
		startCommand(h)

		h.Fleet("uninstall", "--yes").OK().Has("commands running on this host are killed")

		h.Sh(sleeps).Want(1)
	})

	// The command that uninstalls fleet must not be killed halfway.
	runCase(t, l, "uninstall from a command", func() {
		h := l.Host("purged")
		h.Fleet("agent", "--service").OK()

		ctl.Fleet("run", h.Name(), "--detach", "--", "fleet uninstall --purge --yes >/root/out 2>&1; echo $? >/root/code").OK().
			Has("never reports a result")

		awaitShell(l, h, "grep -x 0 /root/code && test ! -e /var/lib/fleet/keys")
	})

	h := l.Host("leaves")
	runCase(t, l, "join with a disabled service", func() {
		h.Sh("systemctl disable fleet").OK()

		h.Fleet("join", "--token-file", lab.Token).OK()

		h.Sh("systemctl is-enabled fleet").OK()
	})

	ctl.Fleet("run", h.Name(), "--document", "Fleet-Port", "Port=5432", "State=closed").OK()
	ctl.Sh("echo one | fleet param put /shop/password --secret && fleet param grant /shop --all").OK()
	awaitShell(l, h, "fleet param get /shop/password")

	runCase(t, l, "leave", func() { h.Fleet("leave", "--yes").OK().Has(`WARNING .*5432/tcp`) })
	runCase(t, l, "cached secrets", func() { h.Sh("test ! -e /var/lib/fleet/parameters.sealed").OK() })
	runCase(t, l, "purge", func() {
		h.Fleet("uninstall", "--purge", "--yes").OK().Has(`WARNING .*5432/tcp.*\n.*nft list table inet fleet`)

		h.Sh("nft list table inet fleet").OK().Has("5432 drop")
		h.Sh("test ! -e /run/fleet").OK()
	})
	runCase(t, l, "credentials and the console", func() {
		ctl.WriteFile("/etc/systemd/system/fleet-console.service", "")

		ctl.Fleet("uninstall", "--purge", "--force", "--yes").OK().
			Has(`keeps .*credentials in /root/.config/fleet`).Has("fleet console --uninstall")
	})
}

// The binary that runs is not always the one that the service would start next.
func TestUpgradeWithOtherBinaryOnDisk(t *testing.T) {
	t.Parallel()
	l := newServiceFleet(t, "ctl", "web")
	ctl, web := l.Host("ctl"), l.Host("web")
	slow := lab.Input{Limit: 6 * time.Minute}

	// An appended byte makes another build of the same program.
	const makeOther = "cp /usr/bin/fleet /root/other && echo >>/root/other"
	ctl.Sh(makeOther).OK()
	web.Sh(makeOther + " && cp /usr/bin/fleet /root/original").OK()

	runCase(t, l, "replaced after the start", func() {
		web.Sh("cp /root/other /usr/bin/fleet.tmp && mv /usr/bin/fleet.tmp /usr/bin/fleet").OK()
		awaitShell(l, ctl, "fleet status -o json | grep 'web: BinaryReplaced'")

		ctl.RunIn(slow, "fleet", "upgrade", "--file", "/usr/bin/fleet", "--yes").OK()

		web.Sh("cmp /usr/bin/fleet /root/original").OK()
		web.Sh("! fleet status 2>&1 | grep /usr/bin/fleet").OK()
	})

	runCase(t, l, "ExecStart is overridden", func() {
		web.WriteFile("/etc/systemd/system/fleet.service.d/own.conf", "[Service]\nExecStart=\nExecStart=/opt/fleet agent\n")
		web.Sh("install /root/original /opt/fleet && install /root/original /usr/bin/fleet && systemctl daemon-reload && systemctl restart fleet").OK()
		web.WaitReady()

		r := ctl.RunIn(slow, "fleet", "upgrade", "--file", "/root/other", "--exclude", "ctl", "--yes").Want(2)

		web.Sh("cmp /usr/bin/fleet /root/original").OK()
		r.Has("the service runs /opt/fleet")
	})
}
