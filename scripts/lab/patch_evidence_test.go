//go:build lab && linux

package lab_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestPatchEvidence follows docs/patch/patching.md on two hosts whose mirrors identify no
// security updates: a merged apt repository, and an rpm repository without advisories.
func TestPatchEvidence(t *testing.T) {
	t.Parallel()
	lab.Require(t, "dnf", "rpmbuild", "createrepo_c", "needrestart")
	p := newPatches(t, 2, 1, "lab-plain", "lab-daemon")
	deb, rpm := p.hosts[0], p.hosts[1]
	deb.Sh("sed -i /security/d /etc/apt/sources.list").OK()
	p.publish("plain")
	rpm.WriteFile("/root/rpms.sh", rpmsScript)
	rpm.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-ec", `sh rpms.sh base; sh rpms.sh updates; cd /srv/rpms
rm -r repodata; find . -name '*-1.1.rpm' ! -name 'lab-critical*' -delete; createrepo_c -q .`).OK()
	fleet := func(code int, line string) lab.Result {
		t.Helper()
		r := p.desk.RunIn(lab.Input{Limit: 5 * time.Minute}, strings.Fields("fleet "+line)...)
		t.Logf("$ fleet %s\n%s%s", line, r.Stderr, r.Stdout)
		return r.Want(code)
	}

	scan := fleet(2, "patch scan").Has("0 compliant, 0 missing .* 2 unknown")
	for host, system := range map[string]string{"host1": "DEBIAN", "host2": "ROCKY_LINUX"} {
		remedy := regexp.MustCompile(host + `  unknown: .*pending updates: 1.* rule (\{.*\})`).FindStringSubmatch(scan.Stdout)
		if remedy == nil {
			t.Fatalf("no remedy for %s", host)
		}
		p.desk.WriteFile("/root/"+system+".yaml", fmt.Sprintf("OperatingSystem: %s\nDefaultBaseline: true\nApprovalRules: [{Classification: Security}, %s]\n", system, remedy[1]))
	}
	fleet(0, "baseline put DEBIAN.yaml ROCKY_LINUX.yaml")
	fleet(0, "patch plan").Has(`upgrade +lab-critical.noarch +1.0-1 +1.1-1 .* host2\nupgrade +lab-plain.all +1.0 +1.1 .* host1`)
	fleet(2, "patch plan host1 --baseline AWS-DebianDefaultPatchBaseline")
	fleet(0, "patch status --by patch").Has("0 compliant, 2 missing")
	fleet(2, "compliance --patches --evidence -o csv").Has("NON_COMPLIANT.*lab-plain.all")

	deb.Sh("touch /run/reboot-required").OK()
	fleet(2, "patch install host1 --only lab-plian --yes").Has("matches nothing")
	deb.Sh("rm /run/reboot-required").OK() // a reboot would have removed it

	fleet(0, "patch install --all --watch 1s --yes").Has("2 compliant").Has("lab-plain.all +upgrade +1.0 +1.1 +Success +no +host1")
	fleet(0, "patch history --packages").Has(`host2 +lab-critical.noarch +upgrade +1.0-1 +1.1-1 +Success +no +\w+`)
	fleet(0, "compliance --patches --strict --evidence -o csv").Has("(?s)host1.*,COMPLIANT.*host2.*,COMPLIANT")
	fleet(0, "patch status -o csv").Has("host1,mi-[0-9a-f]+,COMPLIANT")

	deb.Sh("NEEDRESTART_SUSPEND=1 apt-get install -y --allow-downgrades lab-plain=1.0").OK()
	rpm.Sh("rpm -U --oldpackage /srv/rpms/lab-critical-1.0.rpm").OK()
	p.lab.Wait("both scans to be stale", time.Minute, func() bool {
		return strings.Contains(p.desk.Fleet("patch", "status", "--by", "patch").Stdout, "host[1-2]  unknown: stale: packages have changed")
	})

	deb.Sh("cp /usr/bin/sleep /usr/bin/sleep.new && mv /usr/bin/sleep.new /usr/bin/sleep").OK()
	deb.Run("needrestart", "-b", "-r", "l").Has("NEEDRESTART-SVC: lab-daemon.service")
	fleet(0, "patch scan host1").Has("needs a restart: lab-daemon.service")
}
