//go:build lab && linux

package lab_test

import (
	"fmt"
	"testing"
	"time"

	"fleet/scripts/lab"
)

func TestNightQuietServices(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	h := n.db[0]
	const wanted = "\n[Install]\nWantedBy=multi-user.target\n"
	h.WriteFile("/etc/systemd/system/runtime.service", "[Service]\nExecStart=/bin/sleep infinity"+wanted)
	h.WriteFile("/etc/systemd/system/engine.socket", "[Socket]\nListenStream=/run/engine.sock\n")
	h.WriteFile("/etc/systemd/system/engine.service", "[Unit]\nRequires=engine.socket\nBindsTo=runtime.service\nAfter=runtime.service\n[Service]\nExecStart=/bin/sleep infinity"+wanted)
	h.WriteFile("/etc/systemd/system/idle.socket", "[Socket]\nListenStream=/run/idle.sock\n")
	h.WriteFile("/etc/systemd/system/idle.service", "[Unit]\nRequires=idle.socket\n[Service]\nExecStart=/bin/sh -c 'until test -e /root/idle; do sleep 1; done'"+wanted)
	h.WriteFile("/etc/systemd/system/each.socket", "[Socket]\nListenStream=/run/each.sock\nAccept=yes\n")
	h.WriteFile("/etc/systemd/system/each@.service", "[Service]\nExecStart=/bin/true\n")
	h.WriteFile("/etc/init.d/legacy", "#!/bin/sh\n[ $1 != start ] || { sleep 100000 & echo $! >/run/legacy; }\n")
	h.Sh("chmod 755 /etc/init.d/legacy; systemctl daemon-reload; systemctl enable --now runtime engine idle; systemctl start legacy each.socket").OK()
	n.publish("script", "lab-secure", "1.1", "systemctl stop runtime each.socket; systemctl start runtime; kill $(cat /run/legacy); touch /root/idle")
	const install = "fleet patch install --label cluster=db --canary host2 --yes" + hooks
	for range 2 { // the second time, the canary has nothing to install
		n.typed(2, install).Has(`do not run: each.socket \(dead\), engine.service \(dead\), legacy.service \(exited\)\n`)
	}
	h.Sh("systemctl restart engine legacy each.socket").OK()
	n.typed(0, install)
}

// An update makes a service exit after 25 seconds. The first host does not have the package,
// so another host must act as its canary, even without cluster labels.
func TestNightIdleCanary(t *testing.T) {
	t.Parallel()
	n := newNight(t, 5, 1)
	n.typed(0, "fleet node label 'host[3-5]' cluster-; fleet patch scan")
	n.publish("db", "1.1", "/usr/bin/timeout 25 /usr/bin/python3 -m http.server -d /srv 5432")
	n.typed(0, "fleet window put night --duration 1h --all --patch --concurrency 3 --max-errors 1")
	n.typed(2, "fleet window run night")
	n.typed(0, "fleet patch report").Has("the canary for lab-db.all 1.1, did not succeed")
	n.until(n.desk, "fleet patch status host1 --by patch", "host1 +unknown: stale: not reached by patch run")
}

func TestNightUnreachedHosts(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	n.typed(0, "fleet patch scan && fleet compliance --patches --strict")
	n.publish("db", "1.1")
	n.db[2].FillDisk("/var/lib/fleet")
	n.window(hooks)
	n.typed(2, "fleet window run night")
	n.db[2].FreeDisk("/var/lib/fleet")
	time.Sleep(5 * time.Second)
	n.typed(2, "fleet compliance --patches --strict")
	n.typed(0, "fleet window run night")
	n.until(n.desk, "fleet compliance --patches --strict && echo passed", "passed")

	n.window(" --only opensll")
	n.typed(2, "fleet window run night").Has("--only opensll matches nothing on any host")

	// A client's rollout that stops at its canary.
	n.publish("db", "1.2", "/bin/false")
	n.typed(2, "fleet patch install --label cluster=db --canary host2 --yes"+hooks)
	n.until(n.desk, "fleet patch status --by patch", `host\[3-4\] +unknown: stale: not reached`)
}

func TestNightHealthAndHang(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	h := n.db[0]
	n.publish("db", "1.1")
	h.WriteFile("/root/stop", "configure\n")
	n.window(hooks + " --timeout 1m")
	n.typed(0, "fleet window run night --detach")
	n.until(n.desk, "fleet event ls --on failure", "patching host2: still drained: the installation hangs at: Setting up lab-db")
	n.typed(2, "fleet run host2 -- touch /root/go; fleet window attach night")

	n.desk.WriteFile("/root/health", "echo health $FLEET_PATCH_PHASE >>/root/log; ! test -e /root/sick || { echo replica lags >&2; exit 1; }\n")
	h.WriteFile("/root/sick", "")
	n.typed(2, "fleet patch install host2 --health /root/health --yes").Has("the health check failed before the installation").Has("replica lags")
	n.window(hooks + " --exclude host2 --health /root/health")
	n.typed(0, "fleet window run night --detach")
	n.until(n.desk, "fleet patch report", "host3 +Waiting +waiting for host2: the health check failed")
	n.typed(2, "fleet patch scan host2").Has("still fails").Has("replica lags")
	n.typed(0, "fleet run host2 -- rm /root/sick; fleet patch scan host2; fleet window attach night")
	n.db[1].Sh("cat /root/log").Has("^health before\ndrain\nundrain Success\nhealth after\n$")
}

// Staging and production have scheduled windows, and the repository moves on between them.
func TestNightStagingToProduction(t *testing.T) {
	t.Parallel()
	p := newPeerPackages(t, 4)
	p.typed(0, "fleet quorum add host2 host3 --yes --root-key "+lab.RootKey)
	p.typed(0, "fleet node label host2 env=staging; fleet node label host3,host4 env=prod; fleet target put staging --label env=staging")
	p.desk.WriteFile("/root/wrong.yaml", "kind: window\nDuration: 1h\nAll: true\nTasks: [{Patch: Install, Parameters: {Like: [host4]}}]\n")
	p.typed(1, "fleet window put /root/wrong.yaml").Has("give the task the key Like")
	p.mailTo("--on window-upcoming,patch-report --lead 5m")
	put := func(name string, in time.Duration, flags string) {
		p.typed(0, fmt.Sprintf("fleet window put %s --schedule 'at(%s)' --duration 1h --label env=%[1]s --patch --via host1 --reboot never %[3]s",
			name, time.Now().Add(in).UTC().Format("2006-01-02T15:04:05"), flags))
	}
	put("staging", 10*time.Second, "")
	put("prod", 100*time.Second, "--like @staging")
	p.until(p.desk, "fleet window history staging", "Success")
	p.desk.Sh("sh /root/signedrepo.sh 3").OK()
	p.typed(0, "fleet window history prod").Has("there are no runs yet")
	p.until(p.desk, readMail, `(?s)Patch run \w+ of window prod.*lab-app.all 1 -> 2`)
	p.typed(0, readMail).Has("Window prod opens on")
	p.each(p.hosts[1:], func(h *lab.Host) { wantVersion(h, "lab-app", "2") })
	p.typed(0, "fleet patch history 'host[3-4]'").Has("window prod: patch +host2 +host1")

	// Remove one package file from the repository, so that the installation fails. The undo must
	// then get the previous versions from the peer, because the repository no longer has them.
	p.desk.Sh("rm /srv/repo/pool/lab-tool_3.deb").OK()
	p.install(2, "host2").Has("cannot get lab-tool.all 3 via host1")
	p.typed(0, "fleet patch undo $(fleet patch report -o name) --yes")
	wantVersion(p.hosts[1], "lab-app", "2")
	p.typed(0, "fleet patch plan host1 --like host4").Has("warning: the installation would fail for lab-app")
	p.typed(2, "fleet patch plan host1 --like host4 --strict")
}

func TestNightUndoDnf(t *testing.T) {
	t.Parallel()
	lab.Require(t, "dnf", "rpmbuild", "createrepo_c")
	p := newPatches(t, 2, 1)
	h := p.hosts[1]
	h.WriteFile("/root/rpms.sh", rpmsScript)
	h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-ec", "sh rpms.sh base; sh rpms.sh updates").OK()
	const install, versions = "fleet patch install host2 --only lab-secure,lab-critical --watch 1s --yes", "rpm -q --qf '%{VERSION} ' lab-secure lab-critical"
	p.typed(0, install)
	h.Sh("rm /srv/rpms/lab-critical-1.0.rpm; createrepo_c -q /srv/rpms").OK()
	p.typed(2, "fleet patch undo $(fleet patch report -o name) host2 --watch 1s --yes").Has("lab-critical.noarch.*no cache, snapshot, peer or repository has version 1.0-1")
	p.typed(0, install).Has("lab-secure.noarch is missing .undone")
	h.Sh(versions).Has("^1.0 1.1 $")
	p.typed(0, "fleet patch release host2 && "+install)
	h.Sh(versions).Has("^1.1 1.1 $")
}

func TestNightCorrectedScript(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	n.publish("db", "1.1")
	n.desk.WriteFile("/root/typo", "tuch /srv/serving\n")
	for range 2 {
		n.typed(2, "fleet patch install host2 --before /root/drain --after /root/typo --watch 1s --yes").Has("tuch: not found")
	}
	n.typed(0, "fleet patch install host2 --yes"+hooks)
	n.db[0].Sh("test -e /srv/serving").OK()
	n.typed(0, "fleet patch install host3 --yes"+hooks)
}
