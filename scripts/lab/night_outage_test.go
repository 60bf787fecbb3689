//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// A scan, another window and an association become due in the middle of an installation.
func TestNightOwnsHost(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	h := n.db[0]
	n.publish("db", "1.1")
	n.publish("library", "1.1")
	n.window(hooks)
	n.typed(0, "fleet window put scan --duration 1h --node host2 --scan")
	n.typed(0, "fleet window put other --duration 1h --node host2 -- 'echo window >>/root/log'")
	n.typed(0, "fleet state put keep --node host2 --schedule 'rate(1 minute)' -- 'echo association >>/root/log'")
	h.WriteFile("/root/stop", "configure\n")
	h.WriteFile("/etc/systemd/system/note.service", "[Service]\nExecStart=/bin/sh -c 'echo boot >>/root/log'\n[Install]\nWantedBy=multi-user.target\n")
	h.Run("systemctl", "enable", "note").OK()
	n.typed(0, "fleet window run night --detach")
	n.until(h, "ls /root", "reached")
	n.typed(0, "fleet window run scan --detach; fleet window run other --detach")
	time.Sleep(70 * time.Second) // longer than the association's interval, and than a window's usual delivery time
	n.typed(0, "fleet run host2 -- touch /root/go")
	n.typed(0, "fleet window attach night && fleet window attach scan && fleet window attach other")
	h.Sh("cat /root/log").Has("drain\nboot\nundrain Success\n(association\n)*window\n")
	n.typed(0, "fleet patch report --window night").Has(`3 succeeded`).Has(`host2 +Success, rebooted, canary +2 upgraded \(lab-db.all 1.0 -> 1.1`)
}

func TestNightMemberOff(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	n.db[2].PowerOff()
	n.until(n.desk, "fleet node ls host4", "ConnectionLost")
	n.publish("library", "1.1")
	n.typed(0, "fleet window put short --duration 1m --label cluster=db --patch"+hooks)
	short := n.typed(2, "fleet window run short")
	wantVersion(n.db[0], "lab-library", "1.0")
	short.Has("TimedOut").Has("host2: waiting for host4: it is down, and cluster-max-down is 1")

	// A higher limit lets a member go ahead. This update does not stop any service.
	n.publish("script", "lab-secure", "1.1", "true")
	n.typed(0, "fleet node label 'host[2-4]' cluster-max-down=2")
	n.typed(0, "fleet patch install host2 --only lab-secure --watch 1s --yes").Has("warning: host4 of cluster db is offline")

	n.typed(0, "fleet node label 'host[2-4]' cluster-max-down-")
	n.window(hooks)
	n.typed(0, "fleet window run night --detach")
	n.until(n.desk, "fleet patch report", "host2 +Waiting +waiting for host4")
	n.db[2].Boot()
	n.typed(0, "fleet window attach night").Has("3 succeeded")
}

// An update kills the service on the first member. The run is reported by mail and then undone.
func TestNightDeadService(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	n.mailTo("--on failure")
	n.publish("db", "1.1", "/bin/false")
	n.publish("script", "lab-secure", "1.1", "true")
	n.typed(0, "fleet window put night --duration 2m --all --patch --canary 0 --max-errors 1"+hooks)
	n.typed(2, "fleet window run night").Has(`1 succeeded, 1 failed \(host.\), 2 not started`).
		Has("waiting for host.: still drained: services that ran before do not run: lab-db")
	n.until(n.desk, readMail, `(?s)host.: Failed, still drained\s+Cause: services that ran before do not run: lab-db.service \(failed\)\s+Changes: 2 upgraded \(lab-db.all 1.0 -> 1.1.*NotStarted.*host1: Success`)
	n.typed(0, "fleet run --label cluster=db -- 'cat /root/log; true'").Has(`(?m)^ *(host.: )?drain$`)
	n.typed(1, "fleet run --label cluster=db -- 'cat /root/log; true' | grep undrain")
	n.hosts[0].Fleet("status").Has("patching host.: still drained: services that ran before")

	n.typed(0, "fleet patch undo $(fleet patch report -o name) --only lab-db --dry-run").Has("uses the run's --before script")
	n.typed(0, "fleet patch undo $(fleet patch report -o name) --watch 2s --yes").Has(`downgrade +lab-db.all +1.1 +1.0`).Has("2 hosts undone")
	n.typed(0, "fleet window run night").Has("4 not fully patched")
	n.each(n.db, func(h *lab.Host) { wantVersion(h, "lab-db", "1.0") })
	n.typed(0, "fleet patch release --all --only lab-secure").Has("ended holds on 4 hosts")
	n.typed(0, "fleet window run night")
	n.each(n.db, func(h *lab.Host) {
		wantVersion(h, "lab-secure", "1.1")
		wantVersion(h, "lab-db", "1.0")
	})
}

// A member never returns from its reboot, and the leader changes afterwards.
func TestNightLostMember(t *testing.T) {
	t.Parallel()
	n := newNight(t, 6, 3)
	lost := n.db[0]
	n.mailTo("--on failure")
	n.publish("library", "1.1")
	lost.Sh("systemctl disable fleet lab-db").OK()
	n.window(hooks + " --timeout 1m")
	n.typed(0, "fleet window run night --detach")
	n.until(n.desk, readMail, "patching host4: still drained: it has not returned from its reboot")
	n.until(n.desk, "fleet event ls --on host", "Host host4 is offline")
	n.typed(0, "fleet patch status --by patch").Has("host4 .*still drained")

	n.lab.Leader(n.hosts[0]).Run("systemctl", "restart", "fleet").OK()
	n.typed(0, "fleet window put second --duration 1h --node host5,host6 --patch --canary 0 --max-errors 1"+hooks+" && fleet window run second --detach")
	n.until(n.desk, "fleet patch report --window second", "host5 +Waiting +waiting for host4: still drained")
	lost.Sh("systemctl enable --now lab-db fleet").OK()
	n.typed(0, "fleet window attach night && fleet window attach second")
}

func TestNightKernel(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	h := n.db[0]
	n.publish("kernel", "1.0")
	n.add(h, "linux-image-lab")
	n.publish("kernel", "1.1")
	h.WriteFile("/root/full", "")
	boot := h.ReadFile(bootID)
	n.window(hooks)
	n.typed(2, "fleet window run night")
	if h.ReadFile(bootID) != boot {
		t.Error("the host was rebooted with a half-installed kernel")
	}
	n.typed(2, "fleet run host2 --document AWS-RunShellScript 'commands=test -e /root/once || { touch /root/once; exit 194; }'").
		Has("the boot package linux-image-lab is not completely installed")

	h.Sh("rm /root/full").OK()
	n.typed(2, "fleet window run night")
	n.until(n.desk, "fleet patch report", "host2 +Failed.*the host booted its old kernel")
	n.until(n.desk, "fleet patch history 'host[2-3]' --packages", "COMMAND\n.*linux-image-lab.all +repair +1.0 +1.1 +Success")
}

func TestNightInhibitor(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	n.publish("library", "1.1")
	n.each(n.db[:2], func(h *lab.Host) {
		h.Sh("systemctl unmask systemd-logind && systemctl start dbus systemd-logind && systemd-run -u backup systemd-inhibit --what=shutdown --who=backup sleep 3600").OK()
	})
	n.db[1].Sh("systemctl set-environment FLEET_INHIBITOR_WAIT=15s && systemctl restart fleet").OK()
	boot := n.db[0].ReadFile(bootID)
	n.window(hooks)
	n.typed(0, "fleet window run night --detach")
	n.until(n.desk, "fleet window show $(fleet window history night -o name)", "host2: the reboot is waiting for the shutdown inhibitor of backup|1 succeeded")
	if time.Sleep(20 * time.Second); n.db[0].ReadFile(bootID) != boot {
		t.Fatal("the host was rebooted despite the inhibitor")
	}
	n.db[0].Run("systemctl", "stop", "backup").OK()
	n.typed(0, "fleet window attach night").Has("host3: the reboot is waiting").Has("3 succeeded")
}

// The cluster is the three voters.
func TestNightVoters(t *testing.T) {
	t.Parallel()
	n := newNight(t, 3, 3)
	n.each(n.db, func(h *lab.Host) { // so that reboots take long enough to overlap
		h.WriteFile("/etc/systemd/system/fleet.service.d/slow.conf", "[Service]\nExecStartPre=/bin/sleep 5\n")
	})
	n.typed(0, `fleet state put reboot --all --schedule 'rate(1 minute)' --document AWS-RunShellScript `+
		`'commands=test -e /root/due || exit 0; touch /root/ready; until test -e /root/go; do sleep 0.1; done; rm /root/due; exit 194'`)
	boots := map[string]string{}
	for _, h := range n.db {
		boots[h.Name()] = h.ReadFile(bootID)
		h.WriteFile("/root/due", "")
	}
	n.each(n.db, func(h *lab.Host) { n.until(h, "ls /root", "ready") })
	n.each(n.db, func(h *lab.Host) { h.WriteFile("/root/go", "") })
	for name, boot := range boots {
		n.until(n.desk, "fleet run "+name+" -- 'grep -q "+strings.TrimSpace(boot)+" /proc/sys/kernel/random/boot_id || echo re$()booted'", "rebooted")
	}

	// One voter acts as the canary too, and is watched long enough to catch a service that exits
	// after 25 seconds.
	n.publish("db", "1.1", "/usr/bin/timeout 25 /usr/bin/python3 -m http.server -d /srv 5432")
	n.window("")
	n.typed(2, "fleet window run night").Has("1 failed.*2 not started")
}

// The run is cancelled before its service check, and the service dies later.
func TestNightCancelled(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	h := n.db[0]
	n.publish("db", "1.1", "/usr/bin/timeout 15 /usr/bin/python3 -m http.server -d /srv 5432")
	h.WriteFile("/root/stop", "configure\n")
	n.window(hooks)
	n.typed(0, "fleet window run night --detach")
	n.until(h, "ls /root", "reached")
	n.typed(0, "fleet command cancel $(fleet patch report -o json | jq -r '.Runs[0].Commands[0]') --detach")
	time.Sleep(3 * time.Second)
	h.WriteFile("/root/go", "")
	n.until(n.hosts[0], "fleet status", "patching host2: .*cancelled or timed out")
	n.until(h, "systemctl is-active lab-db", "failed")
	n.typed(0, "fleet patch report -o name >run; fleet patch scan host2")
	n.typed(2, "fleet patch install host2 --yes").Has("services that ran before do not run: lab-db")
	n.typed(0, "fleet window put rest --duration 1h --node host3 --patch && fleet window run rest --detach")
	n.until(n.desk, "fleet patch report --window rest", "host3 +Waiting +waiting for host2: (still drained: )?services that ran before")

	// The undo does not wait for a member whose agent is down.
	n.typed(0, "fleet window stop $(fleet patch report --window rest -o name)")
	n.db[2].Run("systemctl", "stop", "fleet").OK()
	n.typed(0, "fleet patch undo $(cat run) host2 --watch 2s --yes")
	wantVersion(h, "lab-db", "1.0")
}
