//go:build lab && linux

package lab_test

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"fleet/node/lib/sleep"
	"fleet/scripts/lab"
)

// requireBrowser returns the console's source directory, or skips the test if its specs cannot run.
func requireBrowser(t *testing.T) string {
	t.Helper()
	web, err := filepath.Abs("../../node/console/web")
	for _, tool := range []string{"node", cmp.Or(os.Getenv("CHROMIUM"), "chromium"), web + "/node_modules/.bin/playwright"} {
		_, missing := exec.LookPath(tool)
		err = cmp.Or(err, missing)
	}
	_, missing := os.Stat("../../node/console/assets/page/index.html")
	if err = cmp.Or(err, missing); err == nil {
		return web
	}
	end := t.Skipf
	if os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
		end = t.Fatalf
	}
	end("requires Node.js, Chromium and make console: %v", err)
	return ""
}

// TestConsolePatching scans, plans, installs and stops a rollout in Chromium
// (node/console/web/e2e/lab/patching.spec.ts), and then asks dpkg what changed.
func TestConsolePatching(t *testing.T) {
	t.Parallel()
	web := requireBrowser(t)
	p := newPatches(t, 2, 1, "lab-secure", "lab-plain", "lab-rejected", "lab-held")
	p.hosts[1].Sh("apt-mark hold lab-held").OK()
	p.hosts[1].WriteFile("/etc/apt/apt.conf.d/zz-hold", `DPkg::Pre-Invoke {"while [ -e /root/hold ]; do touch /root/held; sleep 0.1; done";};`+"\n")
	p.publish("updates")
	p.desk.WriteFile("/root/servers.yaml", `kind: baseline
OperatingSystem: DEBIAN
DefaultBaseline: true
ApprovalRules: [{Name: lab-secure, ComplianceLevel: CRITICAL}, {Classification: Security}]
RejectedPatches: [lab-rejected]
`)
	p.desk.Fleet("baseline", "put", "/root/servers.yaml").OK()

	p.runSpec(web, p.desk, t.TempDir(), "patching")

	for i, want := range []string{"held=1.1 plain=1.0 rejected=1.0 secure=1.1 ", "held=1.0 plain=1.1 rejected=1.1 secure=1.1 "} {
		h := p.hosts[i]
		if got := h.Sh(`dpkg --audit; dpkg-query -W -f '${Package}=${Version} ' 'lab-*' | sed s/lab-//g`).OK().Stdout; got != want {
			t.Errorf("%s has %q, want %q", h.Name(), got, want)
		}
	}
}

// runSpec runs a browser spec on the network of a host. It makes dir look like a directory of "fleet dev".
func (p *patches) runSpec(web string, beside *lab.Host, dir, spec string) {
	t := p.t
	const setUp = `set -e; cd "$1"; umask 077; mkdir bin fleet; ln -s "$2" bin/fleet; cat >fleet/credential
echo 'export PATH="$HOME/bin:$PATH" FLEET_CREDENTIAL="$HOME/fleet/credential"' >fleet/env
HOME=$1 bin/fleet backup keygen fleet/auditor.key`
	beside.RunOnNetwork(lab.Input{Stdin: p.desk.ReadFile(credential)}, "sh", "-c", setUp, "sh", dir, lab.Build(t, false)).OK()

	env := []string{"FLEET_LAB=1", "FLEET_E2E_DIR=" + dir, "HOME=" + dir}
	for _, name := range []string{"PATH", "CHROMIUM", "SCREENSHOTS"} {
		if value := os.Getenv(name); value != "" {
			env = append(env, name+"="+value)
		}
	}
	t.Log(beside.RunOnNetwork(lab.Input{Env: env, Limit: 15 * time.Minute},
		web+"/node_modules/.bin/playwright", "test", "--config", web+"/e2e/lab/playwright.config.ts", spec+".spec").OK().Stdout)
}

// TestConsoleTeam runs node/console/web/e2e/lab/team.spec.ts beside the voter, where its identity provider is on loopback.
func TestConsoleTeam(t *testing.T) {
	t.Parallel()
	web := requireBrowser(t)
	lab.Require(t, "nginx")
	if out, err := exec.CommandContext(t.Context(), "../sso/run.sh", "--install").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	p := newPatchesWithDisk(t, 512<<20, 3, 1, "lab-secure", "lab-plain")
	voter, spare, dir := p.hosts[0], p.hosts[1:], t.TempDir()
	voter.Sh("dpkg -r lab-plain").OK()
	p.publish("updates")
	p.desk.WriteFile("/root/osv.json", osvRecord("CVE-2099-0001", "lab-secure", "1.1")+osvRecord("CVE-2099-0002", "lab-plain", "1.1"))
	p.desk.Fleet("cve", "import", "/root/osv.json").OK()

	// An advisory makes the update of lab-plain a security update. Patching must leave it, so that a CVE remains to be fixed.
	p.desk.WriteFile("/root/servers.yaml", "kind: baseline\nOperatingSystem: DEBIAN\nDefaultBaseline: true\nApprovalRules: [{Name: lab-secure}]\n")
	p.desk.Fleet("baseline", "put", "/root/servers.yaml").OK()

	var joining sync.WaitGroup
	defer joining.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, h := range spare {
		h.Fleet("leave", "--yes").OK()
		joining.Go(func() {
			for sleep.For(ctx, 100*time.Millisecond) {
				if command, err := os.ReadFile(filepath.Join(dir, "join-"+h.Name())); err == nil {
					h.RunIn(lab.Input{Stdin: string(command)}, "sh").OK()
					return
				}
			}
		})
	}
	p.runSpec(web, voter, dir, "team")
	for _, h := range spare {
		h.Sh(`dpkg-query -W -f '${Version} ' lab-plain lab-secure`).OK().Has(`^1\.1 1\.1 $`)
	}
}

// TestConsoleMorning finds and fixes what needs attention in Chromium
// (node/console/web/e2e/lab/morning.spec.ts), and then asks dpkg and the kernel what changed.
func TestConsoleMorning(t *testing.T) {
	t.Parallel()
	web := requireBrowser(t)
	p := newPatchesWithDisk(t, 1<<30, 5, 1, "lab-secure") // agents warn about a smaller one
	patched, withDVD, withFullDisk, withFailedService, awaitingReboot := p.hosts[0], p.hosts[1], p.hosts[2], p.hosts[3], p.hosts[4]
	p.publish("updates")
	p.desk.WriteFile("/root/servers.yaml", `kind: baseline
OperatingSystem: DEBIAN
DefaultBaseline: true
ApprovalRules: [{Name: lab-secure, ComplianceLevel: CRITICAL}]
`)
	p.desk.Fleet("baseline", "put", "/root/servers.yaml").OK()
	p.desk.Fleet("node", "label", "host[3-5]", "role=db").OK()
	p.desk.Fleet("node", "label", "host2", "role=web").OK()

	// The inventory omits the file systems that the kernel marks "nodev", and a lab host has no others.
	for _, h := range p.hosts {
		h.Sh(`sed 's/^nodev\ttmpfs/\ttmpfs/' /proc/filesystems >/root/filesystems && mount --bind /root/filesystems /proc/filesystems`).OK()
	}
	const mountFullDisk = "set -e; mkdir -p /srv/data; mount -t tmpfs -o size=1m data /srv/data; head -c 1m /dev/zero >/srv/data/dump"
	withFullDisk.Sh(mountFullDisk).OK()
	withDVD.Sh(mountFullDisk + "; mount -o remount,ro /srv/data").OK()
	withFailedService.Sh("! systemd-run --wait --unit export false").OK()
	for _, h := range []*lab.Host{patched, awaitingReboot} {
		h.Sh("apt-get -q update && apt-get -qy install lab-secure").OK()
	}
	awaitingReboot.Sh("touch /run/reboot-required").OK()
	p.desk.Sh("fleet patch scan && fleet inventory collect").OK()

	boots := map[*lab.Host]string{}
	for _, h := range p.hosts {
		boots[h] = h.ReadFile(bootID)
	}

	p.runSpec(web, p.desk, t.TempDir(), "morning")

	for _, h := range p.hosts {
		h.Sh(`dpkg --audit; dpkg-query -W -f '${Version}' lab-secure`).OK().Has(`\A1\.1\z`)
		if rebooted := h.ReadFile(bootID) != boots[h]; rebooted != (h == awaitingReboot) {
			t.Errorf("%s rebooted: %t", h.Name(), rebooted)
		}
	}
}
