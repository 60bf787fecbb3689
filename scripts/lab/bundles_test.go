//go:build lab && linux

package lab_test

import (
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

//go:embed testdata/vendor.sh
var vendorScript string

// room is a fleet of three hosts that cannot reach the vendor. Only outside can, on its own
// loopback, and it is in no fleet.
type room struct {
	*peerPackages
	outside *lab.Host
	kind    string // deb or rpm
	signer  string
}

func newRoom(t *testing.T, kind string, voters int, setUp func(r *room, h *lab.Host)) *room {
	t.Helper()
	lab.Require(t, "gpg", "/usr/bin/python3")
	l := lab.New(t, lab.Options{Hosts: 4, Names: []string{"host1", "host2", "host3", "outside"}, Disk: 400 << 20})
	p := &peerPackages{patches: &patches{t: t, lab: l, desk: l.Hosts()[0], hosts: l.Hosts()[:3]}}
	r := &room{peerPackages: p, outside: l.Host("outside"), kind: kind}
	r.outside.WriteFile("/root/vendor.sh", vendorScript)
	r.release(1, 0)
	r.mirror = r.outside.Start("/usr/bin/python3", "-u", "-m", "http.server", "-b", "127.0.0.1", "-d", "/srv/vendor", "8000")
	r.outside.Sh("rm -rf /etc/apt/apt.conf.d/*").OK()
	r.each(r.hosts, func(h *lab.Host) {
		r.carry(r.outside, h, "/etc/vendor.asc", "/srv/vendor/pool")
		setUp(r, h)
		h.Sh("rm -r /srv/vendor").OK()
	})
	l.FoundOf(r.hosts, voters)
	r.mirror.WaitLog("Serving HTTP")
	r.signer = strings.TrimSpace(r.out(0, "key carrier.key").Stdout)
	return r
}

func aptHost(_ *room, h *lab.Host) {
	h.Sh(`rm -rf /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/*; : >/var/lib/dpkg/status
echo 'deb [arch=all signed-by=/etc/vendor.asc] http://user:hunter2@127.0.0.1:8000 lab-security main' >/etc/apt/sources.list
dpkg -i /srv/vendor/pool/lab-app* /srv/vendor/pool/lab-kernel*`).OK()
}

// release has the vendor publish a version, dated some days ago.
func (r *room) release(version, daysAgo int) {
	r.t.Helper()
	r.outside.RunIn(slow, "bash", "/root/vendor.sh", r.kind, fmt.Sprint(version), fmt.Sprint(daysAgo)).OK()
}

func (r *room) carry(from, to *lab.Host, paths ...string) {
	r.t.Helper()
	archive := from.RunIn(slow, append([]string{"tar", "-cP"}, paths...)...).OK().Stdout
	to.Run(append([]string{"rm", "-rf"}, paths...)...).OK()
	to.RunIn(lab.Input{Stdin: archive, Limit: slow.Limit}, "tar", "-xP").OK()
}

// out runs "fleet bundle" on the connected machine.
func (r *room) out(code int, line string) lab.Result {
	r.t.Helper()
	if strings.HasPrefix(line, "create ") && strings.Contains(line, "--request") {
		line += " --allow http://127.0.0.1:8000 --allow http://127.0.0.1:8001"
	}
	result := r.outside.RunIn(slow, strings.Fields("fleet bundle "+line)...)
	r.t.Logf("outside$ fleet bundle %s\n%s%s", line, result.Stderr, result.Stdout)
	return result.Want(code)
}

// request carries a new request out of the room.
func (r *room) request(code int) string {
	r.t.Helper()
	text := r.desk.RunIn(slow, "fleet", "bundle", "request").Want(code).Stdout
	r.outside.WriteFile("/root/room.req", text)
	return text
}

// disk creates a bundle, and carries it into the room.
func (r *room) disk(dir, flags string) lab.Result {
	r.t.Helper()
	result := r.out(0, "create "+dir+" --request room.req --key carrier.key "+flags)
	r.carry(r.outside, r.desk, dir)
	return result
}

func (r *room) patch(code int, line string) lab.Result {
	r.t.Helper()
	return r.fleet(code, "patch install --watch 1s --canary 0 --reboot never --yes "+line)
}

func (p *patches) waitOutput(line, want string) {
	p.t.Helper()
	p.lab.Wait(line+" to show "+want, 4*time.Minute, func() bool {
		result := p.desk.Sh(line)
		return strings.Contains(result.Stdout+result.Stderr, want)
	})
}

// stored returns a shell word for the file of a package in a store or on a disk.
func (r *room) stored(dir, pkg string) string {
	sum := strings.Fields(r.outside.Sh("sha256sum /srv/vendor/pool/" + pkg).OK().Stdout)[0]
	return fmt.Sprintf("$(find %s -name %s)", dir, sum)
}

const storeDir = "/var/lib/fleet/stored"

func TestBundleApt(t *testing.T) {
	t.Parallel()
	lab.Require(t, "dpkg-deb", "apt-ftparchive")
	r := newRoom(t, "deb", 1, aptHost)
	const configuration = "cd /etc/apt && find . /var/lib/apt/lists -type f | sort | xargs cat | sha256sum"
	before := r.hosts[1].Sh(configuration).OK().Stdout
	r.fleet(2, "patch scan host2").Has("unknown: cannot refresh")

	r.release(2, 0)
	if request := r.request(0); strings.Contains(request, "hunter2") || strings.Contains(request, "host2") || strings.Contains(request, "mi-") {
		t.Errorf("the request has a password, or names a host:\n%.2000s", request)
	}
	r.out(1, "create /media/a --request room.req --key carrier.key --add lab-nowhere").Has("cannot add lab-nowhere for any host")
	r.outside.Sh("mv /srv/vendor/pool/lab-kernel_2.deb /root").OK()
	r.out(2, "create /media/a --request room.req --key carrier.key").Has("lab-kernel_2.deb +404")
	r.outside.Sh("mv /root/lab-kernel_2.deb /srv/vendor/pool").OK()
	r.disk("/media/a", "--add lab-extra").Has(`packages +5\n`)
	if n := strings.Count(r.mirror.Log(), `.deb HTTP/1.1" 200`); n != 5 {
		t.Errorf("%d downloads for 5 packages: the second attempt did not resume", n)
	}
	r.rejectedImports()
	r.fleet(0, "bundle import /media/a --name dec --store host[1-3]").Has("new packages: 5").Has(`imported: .* on host\[1-3\]`)
	r.fleet(0, "bundle import /media/a --name dec").Has("dec unchanged")
	r.fleet(0, "snapshot label dec staging production")
	r.fleet(1, "patch scan --snapshot stagin").Has("did you mean staging")
	r.patch(0, "--all --snapshot staging").Has("3 compliant").Has(`lab-kernel-2.all +install`).Has(`snapshot dec of .*, 0 days old`)
	r.hosts[1].Sh(configuration).OK().Has(before)
	r.fleet(0, "node label host[1-3] patch-snapshot=production")
	r.fleet(0, "run host2 --document Fleet-Package Name=lab-extra").Has("install lab-extra-lib")
	r.fleet(2, "run host2 --document Fleet-Package Name=lab-unused").Has("snapshot dec does not have lab-unused.all 1")
	r.fleet(1, "snapshot rm dec").Has("has the label")

	r.secondDisk()
	r.repair()
	r.oldSnapshots()
	r.evidence()
}

// rejectedImports checks that a bad disk changes nothing.
func (r *room) rejectedImports() {
	r.fleet(1, "bundle import /media/a").Has("not a trusted key")
	r.fleet(0, "bundle signer put carrier "+r.signer)
	r.desk.Sh("cp -r /media/a /media/bad; printf x | dd status=none conv=notrunc seek=1000 bs=1 of=" + r.stored("/media/bad", "lab-app_2.deb")).OK()
	r.fleet(1, "bundle import /media/bad").Has(`lab-app.all 2\) has changed`)
	r.desk.Sh("rm " + r.stored("/media/bad", "lab-app_2.deb")).OK()
	r.fleet(1, "bundle import /media/bad").Has(`lab-app.all 2\) is missing`)
	r.desk.Sh("sed -i 's/lab-app.all 2/lab-app.all 3/' /media/bad/fleet-bundle.json").OK()
	r.fleet(1, "bundle import /media/bad").Has("changed after it was signed")
	r.hosts[2].Sh("fallocate -l 200M /var/lib/fleet/filler").OK()
	r.fleet(1, "bundle import /media/a --store host[1-3]").Has("not enough disk space on host3")
	r.hosts[2].Sh("rm /var/lib/fleet/filler").OK()
	r.fleet(0, "bundle import /media/a --dry-run").Has("lab-kernel-2.all 1\n")
	r.fleet(0, "snapshot ls -o name").Has("^$")
	r.each(r.hosts, func(h *lab.Host) { h.Sh("test ! -e " + storeDir).OK() })
}

// secondDisk covers increments, promotion with a store off, and an undo.
func (r *room) secondDisk() {
	r.request(0)
	r.release(3, 0)
	r.disk("/media/b", "").Has("5, of which 3 are on this disk").Has("continues +snapshot dec")
	r.disk("/media/c", "--after /media/b").Has("of which 0 are")
	r.fleet(1, "bundle import /media/c --name feb").Has("continues the bundle of .*, which the fleet does not have")
	r.fleet(1, "bundle import /media/b --name dec").Has("exists with other files")
	r.fleet(0, "bundle import /media/b --name jan --store host1,host3").Has("new packages: 3")
	r.fleet(0, "snapshot label jan staging").Has("dec -> jan")
	r.patch(0, "host1 --snapshot staging").Has(`lab-app.all +upgrade +2 +3`)
	r.fleet(0, "patch plan host2 --snapshot staging").Has(`lab-app.all +2 +3`)
	r.fleet(0, "patch status host2").Has("snapshot dec")
	r.fleet(0, "patch scan host2").Has("1 compliant").Has("snapshot dec") // staging's fixes do not count yet

	r.release(4, 0) // production must get what staging has tested
	r.fleet(0, "snapshot label staging production")
	r.hosts[2].PowerOff()
	r.fleet(0, "window put night --node host2 --duration 1h --patch --reboot never --watch 1s")
	_, started, _ := strings.Cut(r.fleet(0, "window run night").Stderr, "started run ")
	r.hosts[1].Sh("cat /lab-app.data | sha256sum").OK().Has(r.desk.Sh("cat /lab-app.data | sha256sum").Stdout)
	r.waitOutput("fleet status", "host3 has no complete copy of snapshot dec, snapshot jan: it does not answer")
	r.fleet(2, "patch undo "+started[:8]+" host2 --yes --watch 1s").Has(`lab-app.all +downgrade +3 +2 +Success`) // the new kernel stays
	r.hosts[2].Boot()
	r.hosts[2].StartAgent()
	r.hosts[2].WaitReady()
}

// repair covers damaged, moved and removed copies.
func (r *room) repair() {
	r.release(3, 0)
	const packages = "$(find " + storeDir + " -size +100k)"
	sums := r.desk.Sh("sha256sum " + packages + " | sort").OK().Stdout
	r.desk.Sh("for f in " + packages + "; do printf x | dd status=none conv=notrunc seek=1000 bs=1 of=$f; done").OK()
	r.fleet(0, "run host1 --document Fleet-Package Name=lab-extra") // its own store is asked first
	r.fleet(0, "bundle import /media/a --name dec")
	r.fleet(0, "snapshot set jan --store host1,host2")
	r.desk.Sh("sha256sum " + packages + " | sort").OK().Has(sums)

	const count = "find " + storeDir + " -size +100k | wc -l"
	r.waitOutput("fleet exec host3 -- sh -c 'echo files=$("+count+")'", "files=5")
	r.hosts[1].Sh("find " + storeDir + " -size +100k -delete").OK()
	r.waitOutput("fleet exec host2 -- sh -c 'echo files=$("+count+")'", "files=8")
	r.fleet(0, "snapshot rm dec")
	r.waitOutput("fleet exec host3 -- sh -c 'echo files=$(ls "+storeDir+" | wc -l).'", "files=0.")
	r.fleet(0, "snapshot ls").Has(`jan +production staging .* 2 of 2`)
}

// oldSnapshots uses indexes that have expired since they were downloaded. A definition in a folder
// gives them the earlier date.
func (r *room) oldSnapshots() {
	r.outside.WriteFile("/etc/apt/apt.conf.d/clock", "Acquire::Min-ValidTime 9999999;")
	for _, days := range []int{10, 40} {
		r.release(3, days)
		r.disk("/media/old", "--full")
		r.fleet(0, fmt.Sprint("bundle import /media/old --name expired", days))
		r.desk.Sh(fmt.Sprintf(`fleet export defs && cd defs/snapshots && sed "s/^Created:.*/Created: $(date -u -d '%d days ago' +%%FT%%TZ)/" expired%[1]d.yaml >days%[1]d.yaml &&
fleet apply ..`, days)).OK()
	}
	r.desk.Sh("rm defs/snapshots/expired10.yaml && fleet apply defs --prune").OK() // never removes a snapshot
	r.fleet(2, "patch scan host1 --snapshot expired10").Has("unknown: the Release file of .* expired")
	r.fleet(0, "patch scan host1 --snapshot days10").Has("1 compliant").Has("10 days old")
	r.fleet(2, "patch scan host1 --snapshot days40").Has("1 unknown").Has("passed its age limit")
	r.fleet(0, "snapshot set days40 --max-age 60d")
	r.fleet(0, "patch scan host1 --snapshot days40").Has("1 compliant")
}

func (r *room) evidence() {
	r.desk.Sh("fleet audit ls --limit 5000 -o json | grep Define").OK().Has(`Snapshot\\":\\"jan`).Has(regexp.QuoteMeta(r.signer))
	key := strings.TrimSpace(r.fleet(0, "bundle key room.key").Stdout)
	r.fleet(0, "bundle evidence /media/out --key room.key")
	r.carry(r.desk, r.outside, "/media/out")
	r.out(1, "report /media/out --signer "+r.signer).Has("not a trusted key")

	// host1 was last scanned with a snapshot that is older than its own, which proves nothing.
	report := r.out(0, "report /media/out -o csv --signer "+key)
	report.Has(`\nacme,.*,host1,.*,UNKNOWN,UNKNOWN,,days40,.*snapshot is now jan`)
	report.Has(`\nacme,.*,host2,.*,NON_COMPLIANT,NON_COMPLIANT,2,jan,`)
}

func dnfHost(_ *room, h *lab.Host) {
	h.Sh(`rm /etc/os-release; printf 'ID=rocky\nVERSION_ID=9.4\n' >/etc/os-release
mkdir -p /etc/rpm /var/lib/rpm /etc/yum.repos.d /etc/dnf/modules.d /etc/dnf/vars; echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros; echo 9 >/etc/dnf/vars/releasever
printf '[main]\ngpgcheck=1\nbest=True\n' >/etc/dnf/dnf.conf
printf '[vendor]\nname=v\nbaseurl=http://127.0.0.1:8000\npassword=hunter2\nrepo_gpgcheck=1\ngpgkey=file:///etc/vendor.asc\n[inside]\nname=i\nbaseurl=http://127.0.0.1:8001\n' >/etc/yum.repos.d/lab.repo
printf '[node]\nname=node\nstream=1\nprofiles=\nstate=enabled\n' >/etc/dnf/modules.d/node.module
cd /srv/vendor/pool; rpm -i lab-app-1.rpm lab-kernel* node-1.*`).OK()
}

func installDnfDownload(t *testing.T, h *lab.Host) {
	plugins := os.Getenv("DNF_PLUGINS_ROOT")
	if plugins == "" {
		t.Skip("set DNF_PLUGINS_ROOT to an unpacked dnf-plugins-core; on Debian, installing it removes zypper")
	}
	for _, name := range []string{"dnf-plugins/download.py", "dnfpluginscore/__init__.py"} {
		path := "/usr/lib/python3/dist-packages/" + name
		content, err := os.ReadFile(plugins + path)
		check(t, err)
		h.Run("mkdir", "-p", filepath.Dir(path)).OK()
		h.WriteFile(path, string(content))
	}
}

func TestBundleDnf(t *testing.T) {
	t.Parallel()
	lab.Require(t, "dnf", "rpmbuild", "rpmsign", "createrepo_c")
	r := newRoom(t, "rpm", 3, dnfHost)
	installDnfDownload(t, r.outside)
	r.fleet(0, "bundle signer put carrier "+r.signer)
	r.release(2, 0)
	if strings.Contains(r.request(0), "hunter2") {
		t.Error("the request has a password")
	}
	r.out(2, "create /media/a --request room.req --key carrier.key").Has("inside").Has("--skip")
	r.outside.Sh(`find /srv -name 'lab-extra-lib*.rpm' -exec mv {} {}.gone ';'`).OK()
	r.out(2, "create /media/a --request room.req --key carrier.key --skip inside --add lab-extra").Has("lab-extra-lib.*404")
	r.outside.Sh(`for f in $(find /srv -name '*.gone'); do mv $f ${f%.gone}; done`).OK()
	r.disk("/media/a", "--skip inside --add lab-extra")
	r.fleet(0, "bundle import /media/a --name dec")
	r.fleet(0, "snapshot show dec --packages").Has(`^PACKAGE.*\nlab-app.noarch +2-1 .*\nlab-app.noarch +2.1-1 .*\nlab-extra-lib.*\nlab-extra.*\nlab-kernel-2.*\nlab-kernel.*\nnode.noarch +1.2-1.module .*\n$`)
	r.fleet(0, "patch scan host2 --snapshot dec").Has(`node.noarch +1.2-1.module +Security +Critical`).Has("leaves out inside")
	r.patch(0, "host2 --snapshot dec").Has("1 compliant").Has(`lab-app.noarch +upgrade +1-1 +2-1`).Has("1 waiting")
	r.patch(0, "host2 --snapshot dec --only CVE-2026-2.1").Has(`lab-app.noarch +upgrade +2-1 +2.1-1`)
	r.fleet(0, "run host2 --document Fleet-Package Name=lab-extra Snapshot=dec").Has("install lab-extra-lib")

	// The carrier's signature does not replace the vendor's.
	r.outside.Sh("rm -r /etc/vendor.asc /root/.gnupg").OK()
	r.release(3, 0)
	r.carry(r.outside, r.hosts[2], "/etc/vendor.asc")
	r.outside.WriteFile("/root/room.req", r.desk.Fleet("bundle", "request", "--node", "host3").OK().Stdout)
	r.disk("/media/b", "--skip inside")
	r.fleet(0, "bundle import /media/b --name forged")
	r.patch(2, "host1 --snapshot forged").Has("failed verification")
	r.desk.Sh("rpm -q lab-app").OK().Has("lab-app-1-1")
}

// The peer is not a store, and one host has no use for the snapshot.
func TestSnapshotFromPeer(t *testing.T) {
	t.Parallel()
	p := newPeerPackages(t, 2, func(o *lab.Options) { o.Disk = 400 << 20 })
	p.hosts[1].Sh("echo 'deb http://127.0.0.1:8001 inside main' >>/etc/apt/sources.list").OK()
	p.fleet(1, "snapshot create partial --from host1 --store host2").Has("--allow 'http://127.0.0.1:8001")
	p.fleet(2, "snapshot create partial --from host1 --store host2 --allow http://127.0.0.1:8001").Has("127.0.0.1:8001.*--skip")
	p.fleet(0, "snapshot create dec --from host1 --store host2 --skip http://127.0.0.1:8001").Has("only host2 stores").Has("created: .* on host2")
	p.mirror.Stop()
	p.fleet(0, "patch install --all --snapshot dec --watch 1s --reboot never --yes").Has("2 compliant")
	p.wantEverywhere("2")
}
