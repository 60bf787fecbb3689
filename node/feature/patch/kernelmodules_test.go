package patch

import (
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// dnf keeps two kernels, so a third removes the oldest, and with it what was built for that one.
func TestKernelUpdateRemovesModulesOfOldKernel(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, rockyLinux, `
		host kernel 1-1
		host kernel 2-1
		updates kernel 3-1; fix Critical CVE-2020-1
		host kmod-nvidia-1 3:535-1; Requires: kernel = 1-1
		host kmod-nvidia-2 3:535-1; Requires: kernel = 2-1
		host database 1-1; Requires: kernel = 1-1`)

	// Any other package that needs the oldest kernel is removed only with consent.
	wantPart(t, states(h.scan(anySecurity)), "add --allow-remove database")
	h.sh("rpm -e database")

	done, _ := h.run(Order{Operation: patchspec.Install}, anySecurity)

	same(t, "problem", done.Problem(), "")
	h.lines(h.sh(rpmList+" | sort"), "\n", "kernel 2-1\nkernel 3-1\nkmod-nvidia-2 3:535-1\nrelease.native 9-1")
}
