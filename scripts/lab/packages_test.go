//go:build lab && linux

package lab_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// buildPackages runs "make packages" for this machine, and returns the directory of its files.
func buildPackages(t *testing.T, variables ...string) (dist string) {
	t.Helper()
	dist = t.TempDir()
	args := []string{"-C", "../..", "packages", "ARCHES=" + runtime.GOARCH, "ARCHIVES=", "OUT=" + dist, "FLEET_CREDENTIAL="}
	if out, err := exec.Command("make", append(args, variables...)...).CombinedOutput(); err != nil {
		t.Fatalf("make packages: %v\n%s", err, out)
	}
	return dist
}

// TestPackages installs, upgrades and removes the deb and the rpm on real hosts.
func TestPackages(t *testing.T) {
	lab.Require(t, "dpkg-deb")
	if _, err := exec.LookPath("rpm"); err != nil {
		t.Skip("no rpm here (Debian: apt-get install rpm)")
	}
	dist, next := buildPackages(t, "VERSION=v1.2.0"), buildPackages(t, "VERSION=v1.2.0-5-gabcdef0")
	l := lab.New(t, lab.Options{Hosts: 2, Systemd: true})
	deb, rpm := l.Hosts()[0], l.Hosts()[1]
	for _, h := range l.Hosts() {
		for _, pattern := range []string{"*.deb", "*.rpm", "*.tar.gz"} {
			h.WriteFile("/root/fleet"+filepath.Ext(pattern), read(t, dist, pattern))
		}
		h.Sh("rm -f /usr/local/bin/fleet /usr/bin/fleet; ! command -v fleet").OK()
	}

	deb.Sh("tar -tzf /root/fleet.gz").OK().Has("/manual/index.html")

	deb.Sh("dpkg -i /root/fleet.deb").OK()
	deb.Sh("set -e; systemctl is-enabled fleet && exit 1; systemctl is-active fleet && exit 1; getent group fleet").OK()
	deb.Sh("zcat /usr/share/man/man1/fleet-run.1.gz | head -1").OK().Has(`^\.TH`)
	// Minimal images tell dpkg not to unpack documentation, but it still lists the files.
	deb.Sh("dpkg -L fleet").OK().Has("/usr/share/doc/fleet/manual/index.html")
	deb.Run("bash", "-c", ". /usr/share/bash-completion/completions/fleet && complete -p fleet").OK()
	deb.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	deb.Sh("systemctl is-active fleet").OK()
	deb.Fleet("run", "--all", "--", "echo", "from a package").OK().Has("from a package")

	// Upgrade through a fleet command, which restarts the agent. Both the package manager and the
	// command must finish.
	deb.WriteFile("/root/next.deb", read(t, next, "*.deb"))
	deb.Sh("dpkg --compare-versions $(dpkg-deb -f /root/next.deb Version) gt $(dpkg-deb -f /root/fleet.deb Version)").OK()
	deb.Fleet("run", "--all", "--", "dpkg -i /root/next.deb && systemctl restart fleet && sleep 1 && echo all of it").OK().Has("all of it")
	deb.Sh("dpkg -s fleet").OK().Has("Status: install ok installed")
	deb.WaitReady()

	// Repeat the upgrade manually. The agent restarts once it is idle.
	pid := deb.Sh("systemctl show -p MainPID fleet").OK().Stdout
	deb.Sh("dpkg -i /root/next.deb").OK()
	l.Wait("the new agent", time.Minute, func() bool { return deb.Sh("systemctl show -p MainPID fleet").OK().Stdout != pid })
	deb.WaitReady()
	deb.Sh("dpkg -r fleet && ! systemctl is-active fleet && dpkg -i /root/next.deb").OK()
	deb.WaitReady() // it runs again, and starts at boot
	deb.Sh("systemctl is-enabled fleet").OK()
	deb.Sh("dpkg -r fleet").OK()
	deb.Sh("set -e; ! systemctl is-active fleet; ! test -e /usr/bin/fleet; ! test -e /usr/lib/systemd/system/fleet.service").OK()
	deb.Sh("test -d /var/lib/fleet/keys").OK() // the package manager must not delete the host's keys
	deb.Sh("dpkg -P fleet").OK().Has("/var/lib/fleet stays")

	rpm.Sh("rpm -i --nodeps --ignoreos /root/fleet.rpm && rpm -q fleet && rpm -V --nodeps fleet").OK()
	rpm.Sh("fleet version && test -e /usr/lib/systemd/system/fleet.service && test -e /usr/share/zsh/site-functions/_fleet").OK()
	rpm.Sh("cd /usr/share/doc/fleet/manual && ls index.html searchindex.js licenses.html").OK()
	rpm.Sh("rpm -e --nodeps fleet && ! test -e /usr/bin/fleet && ! test -e /usr/share/doc/fleet").OK()
}

// read returns the content of the only file that matches a pattern.
func read(t *testing.T, dir, pattern string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(names) != 1 {
		t.Fatalf("%s: %s, %v", pattern, strings.Join(names, " "), err)
	}
	b, err := os.ReadFile(names[0])
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
