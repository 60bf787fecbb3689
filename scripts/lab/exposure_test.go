//go:build lab && linux

package lab_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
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
	p.desk.WriteFile("/root/osv.json", osvRecord("CVE-2099-0001", "varnish", "7.1.1-2")+osvRecord("CVE-2099-0002", "lab-library", "1.1")+
		osvRecord("CVE-2099-0003", "logwatch", "")+osvRecord("CVE-2099-0004", "logwatch", "9"))
	p.desk.WriteFile("/root/kev.json", fmt.Sprintf(`{"dateReleased": %q, "vulnerabilities": [{"cveID": "CVE-2099-0002"}]}`, time.Now().Format(time.RFC3339)))
	l.Host("ctl3").Sh("systemctl stop fleet").OK()
	p.fleet(0, "cve import /root/osv.json /root/kev.json").Has("ctl3")
	l.Host("ctl3").Sh("systemctl start fleet").OK()
	p.waitOutput("fleet event ls", "web1 has known exploited vulnerabilities: CVE-2099-0002")

	const install = "patch install web1 --watch 1s --reboot never --yes --only "
	p.fleet(2, install+"CVE-2099-0003").Has("logwatch has no fix for CVE-2099-0003 yet")
	p.fleet(2, install+"CVE-2099-0004").Has("no source offers the fixed version")
	p.fleet(2, install+"CVE-2099-0009").Has("does not list it")
	p.desk.Fleet(strings.Fields(install + "CVE-2099-0001,CVE-2099-0002")...).Has("lab-library").Has("varnish")
	web1.Sh("cat /usr/share/logwatch/version").OK().Has(`^7\.7-1`)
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
	p.waitOutput("fleet patch plan web2 --only CVE-2099-0001", "varnish")
}
