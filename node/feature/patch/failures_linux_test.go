package patch

import (
	"os"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/disk"
)

// fillBoot makes the running kernel larger than the free space, with a sparse file.
func (h *testHost) fillBoot(initramfs string) {
	h.write("/proc/sys/kernel/osrelease", "6.1\n")
	h.write(initramfs, "")
	space, err := disk.Free(h.Root)
	testcheck.NoError(h.t, err)
	testcheck.NoError(h.t, os.Truncate(h.Path(initramfs), space.Total+1))
}

func TestFullBootSkipsOnlyTheKernel(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "linux-image-amd64 1", "ssl 1")
	h.security("linux-image-amd64 2; Depends: linux-image-6.2", "linux-image-6.2 2", "ssl 2")
	h.fillBoot("/boot/initrd.img-6.1")

	plan, done := h.patch(debList, Order{}, "")
	same(t, "plan", planned(plan), "upgrade ssl.all 1 -> 2")
	wantPart(t, strings.Join(plan.Notes, "\n"), "/boot is nearly full")
	wantPart(t, done.Problem(), "linux-image-amd64.all: /boot is nearly full")
}

func TestFullBootWithRPMKernels(t *testing.T) {
	h := newTestHost(t, rockyLinux)
	h.fillBoot("/boot/initramfs-6.1.img")
	w := &worker{tools: h.Tools}
	fits := func(steps ...patchspec.Step) bool { return w.checkKernelFits(steps) == nil }

	add := patchspec.Step{Action: patchspec.Add, Name: "kernel-core.x86_64"}
	remove := patchspec.Step{Action: patchspec.Remove, Name: "kernel-core.x86_64"}
	headers := patchspec.Step{Action: patchspec.Upgrade, Name: "kernel-headers.x86_64"}
	same(t, "a further kernel fits", fits(add), false)
	same(t, "a kernel that replaces the oldest fits", fits(add, remove), true)
	same(t, "headers fit", fits(headers), true)

	h.write("/boot/initramfs-6.1.img", "small")
	same(t, "a small kernel fits", fits(add), true)
}

// The kernel is only a dependency, and two other failures sort before it.
func TestHeadlineNamesBrokenKernelAndFullDisk(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "absent 1", "linux-image-amd64 1")
	h.security("absent 2; Depends: nowhere", "linux-image-amd64 2; Depends: linux-image-6.2",
		"linux-image-6.2 2; Postinst: head -c 1 /dev/zero >/dev/full")

	done, _ := h.run(Order{Operation: patchspec.Install}, "")
	name, _, _ := strings.Cut(done.Problem(), ":")
	same(t, "package in the headline", name, "linux-image-6.2.all")
	wantPart(t, done.Problem(), "No space left on device")
	wantPart(t, done.Changes[0].Reason, "No space left on device")
}

func TestRPMScriptOnFullDisk(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, rockyLinux, `
		host app 1-1
		updates app 2-1; post error("No space left on device"); fix Low CVE-2020-1`)
	done, _ := h.run(Order{Operation: patchspec.Install}, anySecurity)
	wantPart(t, done.Problem(), "No space left on device")
}

func TestHeadlinePutsHarmBeforeUnknown(t *testing.T) {
	r := patchspec.Report{Operation: patchspec.Install, Error: "old snapshot", Unknown: "old snapshot", Stopped: []string{"db"}}
	same(t, "headline", r.Problem(), patchspec.ServicesDown+"db; old snapshot")
}
