//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestReboot reboots a cluster and the only voter, which also serves the client.
func TestReboot(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 4, Names: []string{"desk", "voter", "db1", "db2"}, Systemd: true})
	desk, voter := l.Host("desk"), l.Host("voter")
	hosts := l.Hosts()[1:]
	cluster := hosts[1:]
	slow := lab.Input{Limit: 6 * time.Minute}

	voter.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	voter.Fleet("activation", "create", "--limit", "2", "--label", "cluster=db", "--token-file", lab.Token).OK()
	voter.CopyTo(desk, credential)
	for _, h := range cluster {
		voter.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}

	// The voter stays down for longer than the client's request timeout.
	voter.Sh(`mkdir -p /etc/systemd/system/fleet.service.d &&
		printf '[Service]\nExecStartPre=/bin/sleep 40\n' >/etc/systemd/system/fleet.service.d/slow.conf`).OK()

	bootID := func(h *lab.Host) string { return h.Run("cat", "/proc/sys/kernel/random/boot_id").OK().Stdout }
	before := map[*lab.Host]string{}
	for _, h := range hosts {
		before[h] = bootID(h)
	}
	desk.RunIn(slow, "fleet", "reboot", "--all", "--concurrency", "3", "--yes").OK().
		Has(`\A(db\d: rebooted\n){2}voter: rebooted\n`).Has(`no response from the voters`).Has(`3 Success of 3`)
	for _, h := range hosts {
		if bootID(h) == before[h] {
			t.Errorf("%s did not reboot", h.Name())
		}
	}

	// A service that does not survive the reboot keeps the other member from starting.
	for _, h := range cluster {
		h.WriteFile("/etc/systemd/system/db.service",
			"[Service]\nExecStartPre=/bin/test -e /run/db.key\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n")
		h.Sh("touch /run/db.key && systemctl enable --now db").OK()
	}
	desk.RunIn(slow, "fleet", "reboot", "db*", "--concurrency", "2", "--yes").Want(2).
		Has(`services that ran before have failed: db.service`).Has(`1 Failed, 1 Terminated of 2`)

	r := desk.RunIn(slow, "fleet", "run", "db1", "--", "reboot; sleep 600").Want(2).Has(`next time, use: fleet reboot db1`)
	if strings.Contains(r.Stderr, "rerun") {
		t.Errorf("the advice is to reboot again:\n%s", r.Stderr)
	}
}

// TestRebootWithScripts drains the members of a cluster for their reboots. One that is unhealthy afterward
// stays drained, and holds the other back until a scan returns it to service.
func TestRebootWithScripts(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 3, Names: []string{"voter", "db1", "db2"}, Systemd: true})
	voter, db1, db2 := l.Host("voter"), l.Host("db1"), l.Host("db2")
	slow := lab.Input{Limit: 6 * time.Minute}

	voter.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	voter.Fleet("activation", "create", "--limit", "2", "--label", "cluster=db", "--token-file", lab.Token).OK()
	for _, h := range []*lab.Host{db1, db2} {
		voter.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}
	voter.WriteFile("/root/drain.sh", "touch /etc/drained /run/same-boot\n")
	voter.WriteFile("/root/undrain.sh", "rm /etc/drained\n")
	voter.WriteFile("/root/health.sh", "test ! -e /etc/sick || test $FLEET_PATCH_PHASE = before\n")
	reboot := func(hosts string) []string {
		return []string{"fleet", "reboot", hosts, "--yes", "--deliver-within", "30s",
			"--before", "/root/drain.sh", "--after", "/root/undrain.sh", "--health", "/root/health.sh"}
	}

	voter.RunIn(slow, reboot("db*")...).OK().Has(`(db\d: rebooted\n){2}`)
	db1.Sh("test ! -e /etc/drained && test ! -e /run/same-boot").OK()

	db1.Sh("touch /etc/sick").OK()
	voter.RunIn(slow, reboot("db1")...).Want(2).Has(`health check failed after the reboot.*run fleet patch scan`)
	db1.Sh("test -e /etc/drained").OK()
	voter.RunIn(slow, reboot("db2")...).Want(2).Has(`waiting for db1: still drained`)
	voter.Fleet("status").Has(`db1: still drained`)

	db1.Sh("rm /etc/sick").OK()
	voter.RunIn(slow, "fleet", "patch", "scan", "db1")
	db1.Sh("test ! -e /etc/drained").OK()
	voter.RunIn(slow, reboot("db2")...).OK()
}

// TestRebootHeldBack checks the explanations for a voter that must wait for another.
func TestRebootHeldBack(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 3, Names: []string{"v1", "v2", "v3"}})
	l.Found(3)
	v1, v3 := l.Host("v1"), l.Host("v3")
	v3.PowerOff()
	l.WaitLeader(v1, v3, 2*time.Minute)

	const reason = `waiting for v3: that voter is down`
	v1.RunIn(lab.Input{Limit: 4 * time.Minute}, "fleet", "reboot", "v2", "--yes", "--deliver-within", "10s").Want(2).
		Has(`(?s)v2: ` + reason + `.*DeliveryTimedOut.*` + reason)
	v1.Fleet("command", "show", "last").Has(`DeliveryTimedOut.*` + reason)
	v1.Fleet("reboot", "--all", "--dry-run").OK().Has(`v3: offline; a voter reboots only`)
}
