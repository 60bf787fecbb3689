package patch

// These tests cover hosts on which apt itself offers nothing, although the vendor has published a fix.

import (
	"fmt"
	"testing"

	"fleet/node/spec/patchspec"
)

const (
	oldKernel = "linux-image-6.1.0-9-amd64 6.1.27-1"
	newKernel = "linux-image-6.1.0-10-amd64 6.1.37-1"
)

// A kernel has its version in its name, so only a metapackage brings the next one. This host has lost
// that package.
func TestKernelWithoutMetapackageIsMissing(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libc6 1", oldKernel)
	h.write("/proc/sys/kernel/osrelease", "6.1.0-9-amd64\n")

	// Kernels of another flavor or series are no updates for it.
	others := []string{"libc6 1", "linux-image-6.1.0-11-cloud-amd64 6.1.38-1", "linux-image-6.12.0-1-amd64 6.12.1-1"}
	h.security(others...)
	same(t, "patches without a newer kernel", states(h.scan("")), "")

	h.security(append(others, newKernel, "linux-image-amd64 6.1.37-1; Depends: linux-image-6.1.0-10-amd64 (= 6.1.37-1)")...)
	installed, _ := h.run(Order{Operation: patchspec.Install}, "")
	same(t, "patches", states(installed),
		"Missing linux-image-6.1.0-9-amd64.all 6.1.27-1 -> linux-image-6.1.0-10-amd64.all 6.1.37-1 Security: "+patchspec.NoMetapackageReason)
	same(t, "problem of the installation", installed.Problem(), "")

	const withoutKernels = "ApprovalRules: [{Classification: Security}]\nRejectedPatches: [linux-image-*]"
	same(t, "missing if the baseline rejects kernels", h.scan(withoutKernels).Counts[patchspec.Missing], 0)

	// The remedy leaves the old kernel installed, which is then no longer reported.
	h.sh("apt-get install -y linux-image-amd64")
	same(t, "patches with the metapackage", states(h.scan("")), "")
}

// With a metapackage, the new kernel is reported once, as the update of that package.
func TestKernelWithMetapackageIsListedOnce(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libc6 1", oldKernel, "linux-image-amd64 6.1.27-1; Depends: linux-image-6.1.0-9-amd64 (= 6.1.27-1)")
	h.write("/proc/sys/kernel/osrelease", "6.1.0-9-amd64\n")
	h.security(newKernel, "linux-image-amd64 6.1.37-1; Depends: linux-image-6.1.0-10-amd64 (= 6.1.37-1)")

	same(t, "patches", states(h.scan("")), "Missing linux-image-amd64.all 6.1.27-1 -> 6.1.37-1 Security")
}

// A host takes its microcode from the component non-free-firmware, but its entry for the security
// suite has only main.
func TestComponentWithoutSecuritySourceIsUnknown(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libc6 1", "microcode 1")
	h.sh("rm etc/apt/sources.list.d/main.list")
	const release, security = "Origin: Debian\nCodename: bookworm\n", "Origin: Debian\nCodename: bookworm-security\n"
	h.publishComponents("bookworm", release, map[string][]string{"main": {"libc6 1"}, "non-free-firmware": {"microcode 1"}, "contrib": {"unused 1"}})
	h.publishComponents("bookworm-security", security, map[string][]string{"main": {"libc6 1"}, "non-free-firmware": {"microcode 2"}})
	h.sh("sed -i 's/ non-free-firmware//' etc/apt/sources.list.d/bookworm-security.list")

	wantUnknown(t, h.scan(""), "no security source covers bookworm/non-free-firmware for amd64, which has microcode")

	// apt has no list for a component that is still empty, but that component is configured. The host
	// has no package from contrib.
	h.publishComponents("bookworm-security", security, map[string][]string{"main": {"libc6 1"}, "non-free-firmware": {}})
	same(t, "doubt with the component", h.scan("").Doubt(), "")
}

// fleet does not patch snaps, so a host that has some is compliant only as far as its packages go.
func TestSnapsAreCounted(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libc6 1")
	h.security("libc6 1")
	h.sh("mkdir -p var/lib/snapd/snaps/partial; cd var/lib/snapd/snaps; touch lxd_24322.snap lxd_27037.snap core20_x1.snap lxd_test_3.snap")

	r := h.scan("")

	same(t, "compliant", r.Compliant(), true)
	same(t, "notes", fmt.Sprint(r.Notes), "[the baseline does not cover 3 snaps: core20, lxd, lxd_test]")
	same(t, "Snaps in the inventory", (&Saved{Last: r}).summary().Snaps, "core20; lxd; lxd_test")
}
