//go:build lab && linux

package lab_test

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestInventory compares the collectors with standard system tools, and queries other hosts'
// inventory. A new package must appear within ten seconds, and an offline host's data is shown
// with its age. A host cannot report as another by changing its name.
func TestInventory(t *testing.T) {
	lab.Require(t, "dpkg-deb")
	l := lab.New(t, lab.Options{Hosts: 3, Systemd: true})
	l.Found(1)
	asked, host := l.Hosts()[0], l.Hosts()[2]
	query := func(sql string) []string {
		lines := strings.Split(strings.TrimSpace(asked.Fleet("query", "-o", "csv", sql).OK().Stdout), "\n")
		return lines[1:] // skip the header
	}
	l.Wait("every host to have told its services", time.Minute, func() bool { return len(query("SELECT DISTINCT node FROM service")) == 3 })

	// Some collector tests can run only under systemd.
	collectors := filepath.Join(t.TempDir(), "inventory.test")
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-o", collectors, "fleet/node/feature/inventory").CombinedOutput(); err != nil {
		t.Fatalf("build the tests of the collectors: %v\n%s", err, out)
	}
	host.WriteFile("/root/inventory.test", read(t, filepath.Dir(collectors), "inventory.test"))
	said := host.Sh("cd /root && chmod 700 inventory.test && ./inventory.test -test.v -test.run 'TestAgainst(Dpkg|IP|SS|Getent|Systemctl|SystemctlTimers|Uname)$'").OK()
	t.Log(said.Stdout)
	if passed := strings.Count(said.Stdout, "--- PASS: "); passed != 7 {
		t.Errorf("%d of 7 comparisons passed", passed)
	}

	host.Sh(`cd /tmp && mkdir -p p/DEBIAN && printf 'Package: lab-sample\nVersion: 2:1.0~rc1-1\nArchitecture: all\nMaintainer: lab <lab@example.org>\nDescription: sample\n' >p/DEBIAN/control &&
		dpkg-deb -b p p.deb`).OK()
	host.Sh("apt-get install -y /tmp/p.deb").OK()
	const sample = "SELECT node, fullversion FROM application WHERE name = 'lab-sample'"
	want := []string{host.Name() + ",2:1.0~rc1-1"}
	began := time.Now()
	l.Wait("the package to be known", 10*time.Second, func() bool { return slices.Equal(query(sample), want) })
	t.Logf("known after %s", time.Since(began).Round(100*time.Millisecond))

	// systemd marks neither of these services as failed: one waits for its restart, and one has just had it.
	host.Sh(`systemd-run -u lab-waiting -p Restart=always -p RestartSec=1h false
		systemd-run -u lab-looping -p Restart=always -p RestartSec=0 sh -c 'echo >>/run/starts; [ $(wc -l </run/starts) -gt 3 ] && exec sleep 1h'
		printf '[Mount]\nWhat=none\nWhere=/lab\nType=nonesuch\n' >/run/systemd/system/lab.mount
		systemctl daemon-reload; ! systemctl start lab.mount`).OK()
	l.Wait("the crash loops and the failed mount to be known", time.Minute, func() bool {
		asked.CollectInventory()
		failed := query("SELECT name FROM service WHERE (status = 'failed' OR Restarts >= 3) AND name LIKE 'lab%' ORDER BY 1")
		return slices.Equal(failed, []string{"lab-looping.service", "lab-waiting.service", "lab.mount"})
	})

	host.Sh("hostname " + asked.Name()).OK()
	asked.CollectInventory()
	names := query("SELECT node, computername FROM instance ORDER BY node")
	if called := []string{"host1,host1", "host2,host2", "host3,host1"}; !slices.Equal(names, called) {
		t.Errorf("names that hosts give themselves: %q, want %q", names, called)
	}

	if asked.Sh("command -v ansible").Code == 0 {
		asked.Fleet("node", "label", host.Name(), "role=web").OK()
		asked.Sh("mkdir -p -m 700 /root/.ssh && fleet ssh-config >>/root/.ssh/config").OK()
		asked.WriteFile("/root/fleet-hosts", "#!/bin/sh\nexec fleet inventory ansible \"$@\"\n")
		asked.Sh("chmod 700 /root/fleet-hosts && ansible-inventory -i /root/fleet-hosts --graph").OK().Has(`@role_web:\n *\|  \|--` + host.Name() + `\n`)
		asked.RunIn(lab.Input{Limit: 3 * time.Minute}, "ansible", "role_web", "-i", "/root/fleet-hosts", "-m", "ping").OK().Has(host.Name() + ` \| SUCCESS`)
		t.Log("Ansible reaches a host through fleet")
	}

	host.PowerOff()
	l.Wait("the host to be missed", time.Minute, func() bool {
		r := asked.Fleet("query", "-o", "csv", sample).OK()
		if !strings.Contains(r.Stdout, want[0]) {
			t.Fatalf("for an offline host, fleet query returned %q, want %q", r.Stdout, want)
		}
		return regexp.MustCompile(`no current data for 1 of 3 hosts: ` + host.Name() + ` \(last reported [0-9]+[sm] ago\)`).MatchString(r.Stderr)
	})
	asked.Fleet("inventory", "collect", host.Name()).Want(2)
}
