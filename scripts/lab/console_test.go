//go:build lab && linux

package lab_test

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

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

	// The specs expect a directory like that of "fleet dev".
	dir := t.TempDir()
	const setUp = `set -e; cd "$1"; umask 077; mkdir bin fleet; ln -s "$2" bin/fleet; cat >fleet/credential
echo 'export PATH="$HOME/bin:$PATH" FLEET_CREDENTIAL="$HOME/fleet/credential"' >fleet/env
HOME=$1 bin/fleet backup keygen fleet/auditor.key`
	p.desk.RunOnNetwork(lab.Input{Stdin: p.desk.ReadFile(credential)}, "sh", "-c", setUp, "sh", dir, lab.Build(t, false)).OK()

	env := []string{"FLEET_LAB=1", "FLEET_E2E_DIR=" + dir, "HOME=" + dir}
	for _, name := range []string{"PATH", "CHROMIUM", "SCREENSHOTS"} {
		if value := os.Getenv(name); value != "" {
			env = append(env, name+"="+value)
		}
	}
	t.Log(p.desk.RunOnNetwork(lab.Input{Env: env, Limit: 15 * time.Minute},
		web+"/node_modules/.bin/playwright", "test", "--config", web+"/e2e/lab/playwright.config.ts").OK().Stdout)

	for i, want := range []string{"held=1.1 plain=1.0 rejected=1.0 secure=1.1 ", "held=1.0 plain=1.1 rejected=1.1 secure=1.1 "} {
		h := p.hosts[i]
		if got := h.Sh(`dpkg --audit; dpkg-query -W -f '${Package}=${Version} ' 'lab-*' | sed s/lab-//g`).OK().Stdout; got != want {
			t.Errorf("%s has %q, want %q", h.Name(), got, want)
		}
	}
}
