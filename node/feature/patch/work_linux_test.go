package patch

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/pkgversion"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

func TestAptWaitsForLocks(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "ssl 1.0")
	for i, name := range []string{"/var/cache/apt/archives/lock", "/var/lib/dpkg/lock-frontend"} {
		h.security(fmt.Sprint("ssl 2.", i))
		file, err := os.Create(h.Path(name))
		if err == nil {
			err = syscall.FcntlFlock(file.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK})
		}
		if err != nil {
			t.Fatal(err)
		}
		h.Log = pkgtool.WriterFunc(func(b []byte) (int, error) {
			if strings.Contains(string(b), "Could not get lock") {
				file.Close()
			}
			return len(b), nil
		})
		r, _ := h.run(Order{Operation: patchspec.Install}, "")
		if file.Close() == nil || !r.Compliant() {
			t.Errorf("%s: apt never met the lock, or failed: %+v", name, r)
		}
	}
}

// Checking the services is the last thing that a run does before it stores its report.
func TestReportIsStoredUnderTheLock(t *testing.T) {
	t.Parallel()
	h := newTestHost(t, "ID=other\n", "flock")
	h.write("/state/state.json", `{"Last": {"Stopped": ["a.service (failed)"]}}`)
	h.write("/probe", fmt.Sprintf("#!/bin/sh\nflock -n %s/state/lock true; echo $? >%[1]s/held\n", h.Root))
	h.sh("mkdir bin; cp probe bin/systemctl")
	h.scan("")
	same(t, "exit code of flock", h.sh("cat held"), "1")
}

func TestPreviewAndStaleness(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "ssl 1.1", "web 1.0")
	h.publish("main", "", "ssl 1.0")
	h.security("ssl 1.1", "web 1.1")
	same(t, "compliant", h.scan("ApprovalRules: [{ApproveAfterDays: 3}]").Compliant(), true)
	before := h.sh("cat state/state.json")
	r, _ := h.run(Order{Operation: patchspec.Scan, Preview: true}, "ApprovedPatches: [web]")
	same(t, "preview", planned(r), "upgrade web.all 1.0 -> 1.1")
	same(t, "state after a preview", h.sh("cat state/state.json"), before)

	s, err := Load(h.Path("/state"))
	if err != nil {
		t.Fatal(err)
	}
	watch, due := &packageWatch{tools: h.Tools}, s.Seen["web.all 1.1"].AddDate(0, 0, 3)
	same(t, "unchanged", watch.staleReason(t.Context(), s, "a", time.Now()), "")
	same(t, "later", watch.staleReason(t.Context(), s, "a", due.Add(time.Minute)), "a waiting update became approved on "+due.Format(time.DateOnly)+"; run fleet patch scan")
	h.sh("apt-get install -y --allow-downgrades ssl=1.0")
	same(t, "downgraded", watch.staleReason(t.Context(), s, "b", time.Now()), "packages have changed since the scan; run fleet patch scan")
}

func TestRebootsOnlyAsPlanned(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const asks, library = "; Postinst: touch $DPKG_ROOT/run/reboot-required", "; File: usr/lib/libssl.so.3"
	h := newAptHost(t, "bus 1.0", "ssl 1.0"+library)
	o := Order{Reboot: true, Restarts: true}
	h.security("bus 1.1" + asks) // nothing on the host foretells this
	plan, done := h.patch(debList, o, "")
	if len(plan.Plan.Reboot) > 0 || done.Compliant() || len(done.Changes) != 1 || done.Changes[0].Reboot != "deferred" {
		t.Errorf("plan %+v, report %+v", plan.Plan, done)
	}

	h.sh("rm run/reboot-required")
	h.process(7, "nginx", "/lib/libssl.so.3")
	h.security("bus 1.2"+asks, "ssl 1.1; Depends: linux-image-6.1"+library, "linux-image-6.1 1")
	o.Operation, o.Command = patchspec.Install, "rebooting"
	r, restart := h.run(o, "")
	same(t, "reboot", restart, true)
	same(t, "reasons", strings.Join(r.Plan.Reboot, "; "),
		"new kernel or firmware: linux-image-6.1; a package's installation script may request it; replaces libraries that are in use by nginx")
	h.sh(fmt.Sprintf("rm run/reboot-required; echo btime %d >proc/stat", time.Now().Unix()+1))
	if r, restart = h.run(o, ""); restart || !r.Compliant() || !r.Rebooted || len(r.Changes) != 3 || r.Changes[0].Reboot != "rebooted" {
		t.Errorf("after the reboot: %+v", r)
	}
}

// process adds a service that maps one file to the host's /proc.
func (h *testHost) process(pid int, name, mapped string) {
	dir := fmt.Sprint("proc/", pid)
	h.write(dir+"/comm", name+"\n")
	h.write(dir+"/cgroup", "0::/system.slice/"+name+".service\n")
	h.write(dir+"/maps", "7f00-7f10 r-xp 00000000 fe:00 12   "+mapped+"\n")
	h.sh("for d in proc/self " + dir + "; do mkdir -p $d/ns; ln -sf 'pid:[1]' $d/ns/pid; done")
}

func TestReplacedCode(t *testing.T) {
	h := newTestHost(t, "")
	h.process(1, "sshd", "/usr/sbin/sshd (deleted)")
	h.process(2, "nginx", "/usr/lib/libssl.so.3 (deleted)")
	h.process(3, "java", "/tmp/native.so (deleted)")
	h.process(4, "cron", "/usr/sbin/cron")
	h.write(pkgmanager.RebootRequired, "")
	h.write(pkgmanager.RebootRequired+".pkgs", "dbus\ndbus\n")
	why, restart := rebootReasons(h.Root, &patchscan.Found{Compare: pkgversion.Deb})
	same(t, "reboot", strings.Join(why, "; "), "requested by dbus; libraries were replaced that are in use by nginx")
	same(t, "restart", strings.Join(restart, "; "), "sshd.service")
	same(t, "compliant", (&patchspec.Report{Product: "Debian12", Restart: restart}).Compliant(), false)
}

// cancelAt installs, and cancels when the package manager prints a text.
func (h *testHost) cancelAt(text, rules string) {
	ctx, cancel := context.WithCancel(h.t.Context())
	defer cancel()
	o := Order{Operation: patchspec.Install, Command: "cancelled", Dir: h.Path("/state"), After: []string{"echo served >" + h.Path("/after")}}
	system, _ := pkgtool.ReadRelease(h.Path("/etc/os-release")).System()
	o.Baselines = []string{definition.Carry("test", nil, []byte("OperatingSystem: "+system+"\n"+rules))}
	h.Log = pkgtool.WriterFunc(func(b []byte) (int, error) {
		if strings.Contains(string(b), text) {
			same(h.t, "busy", holdsLock(o.Dir, o.Command) && !holdsLock(o.Dir, "other"), true)
			cancel()
		}
		return len(b), nil
	})
	r, _ := work(ctx, h.Tools, h.agent, o)
	same(h.t, "busy afterwards", holdsLock(o.Dir, o.Command), false)
	same(h.t, "error", r.Error, context.Canceled.Error())
	same(h.t, "after", h.sh("cat after"), "served")
	if len(r.Changes) != 1 || r.Changes[0].Result() != "Success" {
		h.t.Errorf("changes: %+v", r.Changes)
	}
}

func TestCancelDoesNotKillDpkg(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "ssl 1.0")
	h.security("ssl 1.1; Postinst: cd $DPKG_ROOT && echo begin >>ran && echo slow script && sleep 1 && echo end >>ran")
	h.cancelAt("slow script", "ApprovedPatches: [ssl]")
	same(t, "runs of the script", h.sh("cat ran"), "begin\nend")
}

// A finished transaction must not count as interrupted, which would require a reinstallation.
func TestCancelDoesNotKillRPM(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `host app 1-1
			updates app 2-1; post print("slow script") io.flush() posix.sleep(1); fix Low CVE-2020-1`)
		h.cancelAt("slow script", anySecurity)
		same(t, "compliant", h.scan(anySecurity).Compliant(), true)
	})
}
