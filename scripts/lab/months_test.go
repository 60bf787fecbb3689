//go:build lab && linux

package lab_test

import (
	_ "embed"
	"strings"
	"testing"

	"fleet/scripts/lab"
)

//go:embed testdata/months.sh
var monthsScript string

// vendorServer serves the vendors on loopback. It refuses lab-denied while /root/deny exists.
const vendorServer = `import http.server, os
class Handler(http.server.SimpleHTTPRequestHandler):
    def do_GET(self):
        if "lab-denied" in self.path and os.path.exists("/root/deny"):
            self.send_error(403)
        else:
            super().do_GET()
os.chdir("/srv/vendors")
http.server.test(Handler, port=8000, bind="127.0.0.1")`

// These scripts give a host the repositories of the vendors "os" and "tools", and install version 1
// of all that they have published.
const (
	aptCustomer = `rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/*
: >/var/lib/dpkg/status
for vendor in os tools; do
	echo "deb [arch=all signed-by=/etc/vendors/$vendor.asc] http://127.0.0.1:8000/$vendor lab-security main"
done >/etc/apt/sources.list
dpkg -i /srv/vendors/*/pool/*_1.deb`

	dnfCustomer = `rm /etc/os-release
printf 'ID=rocky\nVERSION_ID=9.4\n' >/etc/os-release
mkdir -p /etc/rpm /var/lib/rpm /etc/yum.repos.d /etc/dnf/vars
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
echo 9 >/etc/dnf/vars/releasever
printf '[main]\ngpgcheck=1\nbest=True\n' >/etc/dnf/dnf.conf
for vendor in os tools; do
	printf "[$vendor]\nname=$vendor\nbaseurl=http://127.0.0.1:8000/$vendor\nrepo_gpgcheck=1\ngpgkey=file:///etc/vendors/$vendor.asc\n"
done >/etc/yum.repos.d/lab.repo
rpm -i /srv/vendors/*/pool/*_1.rpm`
)

// Exit codes.
const (
	allDone    = 0
	partlyDone = 2
)

// months is a room with an apt host and a dnf host in each of staging and production.
type months struct {
	*room
	staging, production []*lab.Host
	roomKey             string
}

// TestThreeMonths follows the air-gap guide three times with one disk. Only the first request is
// written by hand; the others come with the evidence.
func TestThreeMonths(t *testing.T) {
	t.Parallel()
	m := newMonths(t)
	m.octoberWithLateHosts()
	m.novemberWithBadSources()
	m.decemberWithBadPackage()
}

func newMonths(t *testing.T) *months {
	lab.Require(t, "gpg", "/usr/bin/python3", "dpkg-deb", "apt-ftparchive", "dnf", "rpmbuild", "rpmsign", "createrepo_c")
	l := lab.New(t, lab.Options{Hosts: 5, Names: []string{"apt1", "dnf1", "apt2", "dnf2", "outside"}, Disk: 400 << 20})
	inside := &patches{t: t, lab: l, desk: l.Host("apt1"), hosts: l.Hosts()[:4]}
	m := &months{
		room:       &room{peerPackages: &peerPackages{patches: inside}, outside: l.Host("outside")},
		staging:    inside.hosts[:2],
		production: inside.hosts[2:],
	}

	installDnfDownload(t, m.outside)
	m.outside.Sh("rm -rf /etc/apt/apt.conf.d/*").OK()
	m.outside.WriteFile("/root/months.sh", monthsScript)
	m.publishUpdates("os", "lab-app=1 lab-bad=1 lab-denied=1")
	m.publishUpdates("tools", "lab-tool=1")
	m.outside.Start("/usr/bin/python3", "-u", "-c", vendorServer).WaitLog("Serving HTTP")

	m.each(m.staging, m.installSystem)
	l.FoundOf(m.staging, 1)
	m.fleet(allDone, "bundle signer put carrier "+m.out(allDone, "key carrier.key").Stdout)
	m.roomKey = m.fleet(allDone, "bundle key room.key").Stdout
	m.typed(allDone, "mkdir -p /media/disk && fleet bundle request >/media/disk/request-acme.json")
	m.carry(m.desk, m.outside, "/media/disk")
	return m
}

// octoberWithLateHosts adds production after the request, with a package that staging does not have.
func (m *months) octoberWithLateHosts() {
	m.publishUpdates("os", "lab-app=2 lab-late=1 lab-late=2")
	m.bringDisk(allDone, "oct")
	m.patchStaging(allDone).Has("2 compliant")
	m.fleet(allDone, "snapshot label staging production")
	m.fleet(allDone, "snapshot default production")

	m.fleet(allDone, "activation create --limit 2 --token-file /root/late.token")
	m.each(m.production, func(h *lab.Host) {
		m.installSystem(h)
		m.desk.CopyTo(h, "/root/late.token")
		h.Fleet("join", "--token-file", "/root/late.token", "--enroll-only").OK()
		h.StartAgent()
		h.WaitReady()
	})

	// The new hosts have no label, and the window names no snapshot.
	m.fleet(allDone, "window put night --node apt2,dnf2 --duration 1h --patch --reboot never --watch 1s")
	m.fleet(partlyDone, "window run night")
	m.wantPackages(m.production, "lab-app=2 lab-late=1")
	m.takeEvidence().Has(`acme +\S+ +4 +2 +2 +0 `).Has(`apt2 +NON_COMPLIANT +patches: 1 missing`)
}

// novemberWithBadSources has a vendor rotate its key, while another refuses one package.
func (m *months) novemberWithBadSources() {
	m.outside.Sh("rm -r /root/keys/tools && touch /root/deny").OK()
	m.publishUpdates("os", "lab-app=3 lab-denied=2")
	m.publishUpdates("tools", "lab-tool=2")

	created := m.bringDisk(partlyDone, "nov")
	created.Has(`lab-denied.all 2.*403`).Has(`lab-denied.noarch 2.*403`).Has(`tools.*the key [0-9A-F]{16}`)
	m.patchStaging(partlyDone)
	m.fleet(allDone, "snapshot label staging production")
	m.fleet(partlyDone, "window run night")
	m.wantPackages(m.hosts, "lab-app=3 lab-denied=1 lab-tool=1")
	m.wantPackages(m.production, "lab-late=2")

	// The new key must be on the hosts before they describe themselves for December.
	m.carry(m.outside, m.desk, "/etc/vendors/tools.asc")
	m.fleet(allDone, "cp /etc/vendors/tools.asc dnf1,apt2,dnf2:/etc/vendors/tools.asc --yes")
	m.takeEvidence().Has(`acme +\S+ +4 +0 `) // no host is compliant
}

// decemberWithBadPackage brings the first update of lab-bad, whose script fails. No earlier
// snapshot has the version that the undo needs.
func (m *months) decemberWithBadPackage() {
	m.outside.Sh("rm /root/deny").OK()
	m.publishUpdates("os", "lab-app=4 lab-bad=2")
	m.bringDisk(allDone, "dec")
	m.patchStaging(partlyDone).Has("lab-bad")
	m.wantPackages(m.staging, "lab-bad=2")

	m.typed(allDone, "fleet patch undo $(fleet patch report -o name) --only lab-bad --watch 1s --yes")
	m.wantPackages(m.staging, "lab-app=4 lab-bad=1 lab-denied=2 lab-tool=2")

	m.fleet(allDone, "snapshot label staging production").Has("failed or were undone: lab-bad.all 2, lab-bad.noarch 2-1")
	m.patch(allDone, "apt2,dnf2 --only lab-app,lab-denied,lab-tool")
	m.wantPackages(m.production, "lab-app=4 lab-bad=1 lab-denied=2 lab-tool=2")
	m.takeEvidence().Has(`dnf2 +NON_COMPLIANT +patches: 1 missing`)
}

func (m *months) publishUpdates(vendor, packages string) {
	m.t.Helper()
	m.outside.RunIn(slow, strings.Fields("bash /root/months.sh "+vendor+" "+packages)...).OK()
}

func usesDnf(h *lab.Host) bool { return strings.HasPrefix(h.Name(), "dnf") }

func (m *months) installSystem(h *lab.Host) {
	script := aptCustomer
	if usesDnf(h) {
		script = dnfCustomer
	}
	m.carry(m.outside, h, "/etc/vendors", "/srv/vendors")
	h.RunIn(slow, "sh", "-ec", script).OK()
	h.Sh("rm -r /srv/vendors").OK()
}

// bringDisk creates a bundle and imports it for staging. It returns the result of the creation.
func (m *months) bringDisk(code int, name string) lab.Result {
	m.t.Helper()
	created := m.out(code, "create /media/disk --request /media/disk/request-acme.json --key carrier.key --allow http://127.0.0.1:8000")
	m.carry(m.outside, m.desk, "/media/disk")
	m.fleet(allDone, "bundle import /media/disk --label staging --name "+name)
	return created
}

func (m *months) patchStaging(code int) lab.Result {
	m.t.Helper()
	return m.patch(code, "apt1,dnf1 --snapshot staging --max-errors 100%")
}

// takeEvidence carries the evidence and the next request out, and returns the report.
func (m *months) takeEvidence() lab.Result {
	m.t.Helper()
	m.desk.CollectInventory()
	m.fleet(allDone, "bundle evidence /media/disk --key room.key").Has("the request describes 4 hosts")
	m.carry(m.desk, m.outside, "/media/disk")
	return m.out(allDone, "report /media/disk --signer "+m.roomKey)
}

// wantPackages asks the hosts' own package databases for each NAME=VERSION.
func (m *months) wantPackages(hosts []*lab.Host, packages string) {
	m.t.Helper()
	for _, h := range hosts {
		list := `dpkg-query -W -f '${Package}=${Version}\n'`
		if usesDnf(h) {
			list = `rpm -qa --qf '%{NAME}=%{VERSION}\n'`
		}

		installed := h.Sh(list).OK()
		for want := range strings.FieldsSeq(packages) {
			installed.Has(want + "\n")
		}
	}
}
