//go:build lab && linux

package lab_test

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// osvRecord returns a Debian record. fixed is empty if there is no fix.
func osvRecord(cve, source, fixed string) string {
	return fmt.Sprintf(`{"id": "DEBIAN-%s", "modified": %q, "affected": [{"package": {"ecosystem": "Debian:12", "name": %q},
"ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "0"}, {"fixed": %q}]}]}]}`, cve, time.Now().UTC().Format(time.RFC3339), source, fixed)
}

func TestVulnerabilities(t *testing.T) {
	t.Parallel()
	l := newManualLab(t)
	p, web1 := &peerPackages{patches: &patches{t: t, lab: l, desk: l.Host("ctl1")}}, l.Host("web1")
	web1.Sh("echo lxc >/run/systemd/container").OK() // its kernel is the machine's, which may have no package
	web1.Sh("apt-get -q install -y lab-library=1.0").OK()
	l.Host("web3").Sh("sh /root/patches.sh library 1.1 && cd /srv/repo/security && gpg --yes --clearsign -o InRelease Release").OK()
	p.desk.WriteFile("/root/osv.json", osvRecord("CVE-2099-0001", "lab-secure", "1.1")+osvRecord("CVE-2099-0002", "lab-library", "1.1")+
		osvRecord("CVE-2099-0003", "lab-plain", "")+osvRecord("CVE-2099-0004", "lab-plain", "9"))
	p.desk.WriteFile("/root/kev.json", fmt.Sprintf(`{"dateReleased": %q, "vulnerabilities": [{"cveID": "CVE-2099-0002"}]}`, time.Now().Format(time.RFC3339)))
	l.Host("ctl3").Sh("systemctl stop fleet").OK()
	p.fleet(0, "cve import /root/osv.json /root/kev.json").Has("ctl3")
	l.Host("ctl3").Sh("systemctl start fleet").OK()
	p.waitOutput("fleet event ls", "web1 has known exploited vulnerabilities: CVE-2099-0002")

	const install = "patch install web1 --watch 1s --reboot never --yes --only "
	p.fleet(2, install+"CVE-2099-0003").Has("lab-plain has no fix for CVE-2099-0003 yet")
	p.fleet(2, install+"CVE-2099-0004").Has("no source offers the fixed version")
	p.fleet(2, install+"CVE-2099-0009").Has("does not list it")
	p.desk.Fleet(strings.Fields(install + "CVE-2099-0001,CVE-2099-0002")...).Has("lab-library").Has("lab-secure")
	web1.Sh("cat /usr/share/lab-plain/version").OK().Has(`^1\.0`)
	p.waitOutput("fleet cve show CVE-2099-0002", "1 still running")
	p.fleet(0, "cve show CVE-2099-0001").Has("5 affected .*, 1 not affected, 0 unknown")
	p.fleet(0, "patch report -o csv").Has(`1 known exploited \(CVE-2099-0002\), .*1 still running`)

	web1.Sh("systemctl restart fleet").OK()
	p.waitOutput("fleet inventory collect web1", "collected")
	p.fleet(0, "cve show CVE-2099-0002").Has(`web1 +lab-library +1\.0 +still running .* lab-library.service`)
	web1.Sh("systemctl restart lab-library").OK()
	p.fleet(0, "inventory collect web1")
	p.waitOutput("fleet cve show CVE-2099-0002 --strict", "0 affected, 6 not affected, 0 unknown")
	p.fleet(0, "compliance").Has(`fleet:exploited +critical +[1-6] +0`)
	p.waitOutput("fleet event ls", "web1 complies with rule fleet:exploited")

	l.Host("ctl2").Sh("systemctl stop fleet").OK() // ctl3 missed the import, and must now agree with ctl1
	p.waitOutput("fleet patch plan web2 --only CVE-2099-0001", "lab-secure")
}

// TestHardening needs SCAP_CONTENT, the path of ssg-debian12-ds.xml with the CIS profiles.
func TestHardening(t *testing.T) {
	t.Parallel()
	content, err := os.ReadFile(os.Getenv("SCAP_CONTENT"))
	if err != nil {
		t.Skipf("SCAP_CONTENT: %v", err)
	}
	lab.Require(t, "oscap")
	l := lab.New(t, lab.Options{Hosts: 2, Names: []string{"ctl1", "web1"}, Systemd: true, Disk: 400 << 20})
	l.FoundOf(l.Hosts(), 1)
	p, web1 := &peerPackages{patches: &patches{t: t, lab: l, desk: l.Host("ctl1")}}, l.Host("web1")
	p.desk.WriteFile("/root/ssg-debian12-ds.xml", string(content))
	const scan, results = "hardening scan --node web1 --content /root/ssg-debian12-ds.xml --profile cis_level1_server", "/var/lib/fleet/hardening/cis_level1_server.xml"
	p.fleet(2, scan).Has("do not apply")

	web1.Sh(`printf '\nPackage: linux-base\nStatus: install ok installed\nVersion: 4.9\nArchitecture: all\nMaintainer: Test <test@example.org>\nDescription: test\n' >>/var/lib/dpkg/status`).OK()
	var listed struct {
		Scans []struct {
			Passed, Failed, Manual, NotApplicable int
			ResultSHA256                          string
		}
	}
	if err := json.Unmarshal([]byte(p.fleet(0, scan+" -o json").Stdout), &listed); err != nil || len(listed.Scans) != 1 {
		t.Fatalf("%+v, %v", listed, err)
	}
	s := listed.Scans[0]
	// The reference run is repeated after a timeout, because OpenSCAP 1.3.7 occasionally deadlocks.
	web1.RunIn(slow, "sh", "-c", `for try in 1 2; do
timeout 240 oscap xccdf eval --progress --profile cis_level1_server /var/lib/fleet/hardening/*[0-9a-f][0-9a-f] >reference; [ $? = 124 ] || break
done; cut -d: -f2 reference | sort | uniq -c`).
		Has(fmt.Sprintf(`^ +%d fail\n +%d notapplicable\n +%d notchecked\n +%d pass\n`, s.Failed, s.NotApplicable, s.Manual, s.Passed))
	p.fleet(0, "cp web1:"+results+" /root/results")
	p.desk.Sh("cd /root/results/web1 && sha256sum cis_level1_server.xml && oscap xccdf generate report cis_level1_server.xml >web1.html").OK().Has(s.ResultSHA256)
	p.fleet(2, "compliance").Has(`hardening:cis_level1_server +medium +0 +1 +1`)

	const rule = `fleet query "SELECT Result FROM scap_result WHERE Rule = 'file_permissions_etc_passwd'"`
	p.desk.Sh(rule).OK().Has("pass")
	web1.Sh("chmod 666 /etc/passwd").OK()
	p.desk.Sh(`fleet window put cis --schedule 'cron(0 3 ? * SUN *)' --duration 4h --node web1 --max-errors 100% --document Fleet-HardeningScan \
content=ssg-debian12-ds.xml profile=cis_level1_server`).OK()
	p.fleet(0, "window run cis")
	p.waitOutput(rule, "fail")
	p.fleet(0, "hardening rules --node web1").Has(`file_permissions_etc_passwd +fail`)

	p.desk.Start(strings.Fields("fleet " + scan)...)
	l.Wait("the scan to start", time.Minute, func() bool { return web1.Sh("pgrep -x oscap").Code == 0 })
	web1.Kill()
	web1.StartAgent()
	p.waitOutput("fleet hardening ls --node web1", "UNKNOWN ")
	p.fleet(2, "hardening ls --node web1 --strict")
}
