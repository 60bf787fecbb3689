//go:build lab && linux

package lab_test

import (
	_ "embed"
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

//go:embed testdata/signedrepo.sh
var signedRepoScript string

// peerPackages is a fleet in which only host1 reaches the repository, on its own loopback.
type peerPackages struct {
	*patches
	mirror *lab.Proc
}

func newPeerPackages(t *testing.T, hosts int, changes ...func(*lab.Options)) *peerPackages {
	t.Helper()
	lab.Require(t, "dpkg-deb", "apt-ftparchive", "gpg", "xz", "/usr/bin/python3")
	options := lab.Options{Hosts: hosts}
	for _, change := range changes {
		change(&options)
	}
	l := lab.New(t, options)
	p := &peerPackages{patches: &patches{t: t, lab: l, desk: l.Hosts()[0], hosts: l.Hosts()}}
	p.desk.WriteFile("/root/signedrepo.sh", signedRepoScript)
	p.desk.Sh("sh /root/signedrepo.sh 1; cp /srv/repo/pool/* /root; sh /root/signedrepo.sh 2").OK()
	p.mirror = p.desk.Start("/usr/bin/python3", "-u", "-m", "http.server", "-b", "127.0.0.1", "-d", "/srv/repo", "8000")
	p.each(p.hosts, func(h *lab.Host) {
		for _, path := range []string{"/etc/apt/lab.asc", "/root/lab-app_1.deb", "/root/lab-tool_1.deb"} {
			if h != p.desk {
				p.desk.CopyTo(h, path)
			}
		}
		if hosts <= 2 { // apt is much faster without the machine's packages
			h.WriteFile("/var/lib/dpkg/status", "")
		}
		h.Sh(`rm -rf /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/*; chmod 644 /etc/apt/lab.asc
echo 'deb [arch=all signed-by=/etc/apt/lab.asc] http://127.0.0.1:8000 lab-security main' >/etc/apt/sources.list
dpkg -i /root/lab-app_1.deb /root/lab-tool_1.deb`).OK()
	})
	l.Found(1)
	p.mirror.WaitLog("Serving HTTP")
	return p
}

func (p *peerPackages) fleet(code int, line string) lab.Result {
	p.t.Helper()
	r := p.desk.RunIn(lab.Input{Limit: 20 * time.Minute}, strings.Fields("fleet "+line)...)
	p.t.Logf("$ fleet %s\n%s%s", line, r.Stderr, r.Stdout)
	return r.Want(code)
}

func (p *peerPackages) install(code int, line string) lab.Result {
	p.t.Helper()
	return p.fleet(code, "patch install --via host1 --watch 1s --canary 0 --concurrency 5 --reboot never --yes "+line)
}

// wantEverywhere requires a version on all hosts, and one download of each package.
func (p *peerPackages) wantEverywhere(version string) {
	p.t.Helper()
	p.each(p.hosts, func(h *lab.Host) {
		h.Run("dpkg-query", "-Wf", "${Version}", "lab-app", "lab-tool", "lab-lib").OK().Has("^" + version + "{3}$")
	})
	for _, name := range []string{"app", "tool", "lib"} {
		if n := strings.Count(p.mirror.Log(), fmt.Sprintf("GET /pool/lab-%s_%s.deb", name, version)); n != 1 {
			p.t.Errorf("lab-%s %s was downloaded %d times", name, version, n)
		}
	}
}

// stage patches host1, and then replaces that version in the repository with the next.
func (p *peerPackages) stage(next string) {
	p.t.Helper()
	p.install(0, "host1")
	p.desk.Run("sh", "/root/signedrepo.sh", next).OK()
	p.lab.Wait("the result in the inventory", 2*time.Minute, func() bool { return p.do(0, "status", "host1").Hosts.Compliant == 1 })
}

func TestPatchViaPeer(t *testing.T) {
	t.Parallel()
	p := newPeerPackages(t, 2)
	p.stage("3")
	p.install(0, "host2 --like host1").Has("0 compliant, 1 missing")
	p.wantEverywhere("2")
}

func TestTwentyHostsViaPeer(t *testing.T) {
	p := newPeerPackages(t, 20)
	p.fleet(2, "patch scan host2").Has("unknown: cannot refresh")
	p.install(1, "host3 --like host2").Has("reference host host2 is unknown")
	p.fleet(0, "patch scan --via host1").Has("0 compliant, 20 missing")
	p.install(0, "--all").Has("20 compliant")
	p.wantEverywhere("2")

	p.desk.Run("sh", "/root/signedrepo.sh", "3").OK()
	p.stage("4")
	p.install(1, "host3 --like host[1-2]").Has("disagree: lab-app.all is 3 on host1 and 2 on host2")
	p.fleet(0, "patch plan host2 --like host1 --via host1").Has("upgrade +lab-app.all +2 +3").Has("would be brought up to date on 1 host")

	full := p.hosts[1]
	full.Sh("mount -t tmpfs -o size=1m tmpfs /var/cache/fleet").OK()
	p.install(2, "host2 --like host1").Has("(?i)no space")
	full.Sh("umount /var/cache/fleet").OK()
	p.fleet(0, "window attach "+p.install(0, "host2 --like host1 --detach").Stdout)
	full.Sh("dpkg-query -W lab-app").Has("3")

	p.install(0, "--all --like host1").Has("0 compliant, 20 missing")
	p.wantEverywhere("3")

	status, err := p.desk.Status()
	if err != nil {
		t.Fatal(err)
	}
	p.desk.WriteFile("/root/scan.yaml", fmt.Sprintf("Duration: 1h\nNodes: host2\nTasks: [{Patch: Scan, Parameters: {Via: [%s]}}]\n", status.InstanceId))
	p.fleet(0, "window put scan --file /root/scan.yaml")
	p.fleet(0, "window run scan")

	p.mirror.Stop()
	p.fleet(2, "patch scan host2 --via host1").Has("unknown: .*via host1")
}

// The agents are systemd services here, and the installation continues after a reboot.
func TestDnfViaPeer(t *testing.T) {
	lab.Require(t, "dnf", "rpmbuild", "rpmsign", "createrepo_c", "gpg")
	p := &peerPackages{patches: newPatches(t, 2, 1)}
	peer, h := p.hosts[0], p.hosts[1]
	installDnfDownload(t, peer)
	p.each(p.hosts, func(h *lab.Host) {
		h.WriteFile("/root/rpms.sh", rpmsScript)
		h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-ec", "sh rpms.sh base; echo gpgkey=file:///etc/lab.asc >>/etc/yum.repos.d/lab.repo").OK()
	})
	peer.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-ec", `sh rpms.sh updates; cd /srv/rpms
gpg --batch --passphrase '' --quick-gen-key test@example.org ed25519 sign never; gpg -a --export >/etc/lab.asc
rpmsign -D '_gpg_name test@example.org' -D '__gpg /usr/bin/gpg' --addsign lab-critical-1.1.rpm
createrepo_c -q .; modifyrepo_c /root/updateinfo.xml repodata`).OK()
	peer.CopyTo(h, "/etc/lab.asc")
	p.install(0, "host1 --only lab-critical")
	peer.Sh("cd /srv/rpms; rm lab-critical-1.1.rpm; createrepo_c -q .; modifyrepo_c /root/updateinfo.xml repodata").OK()
	h.Sh("rm -r /srv/rpms; touch /run/reboot-required").OK()
	p.fleet(0, "patch install host2 --like host1 --via host1 --watch 1s --yes").Has("ok, rebooted").Has("1 missing .* 0 unknown")
	h.Sh("rpm -q lab-critical lab-secure").OK().Has("lab-critical-1.1-1.noarch\nlab-secure-1.0-1")
}
