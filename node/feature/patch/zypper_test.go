package patch

import (
	"fmt"
	"os"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

func TestZypperHost(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, suseLinux, `
		host kernel-default 1-1; Provides: multiversion(kernel)
		updates kernel-default 2-1; Provides: multiversion(kernel); fix important CVE-2020-1
		host sticky 1-1
		updates sticky 2-1; Vendor: Other; fix critical CVE-2020-2
		updates spare 1-1
		host broken 1-1
		updates broken 2-1; Requires: nowhere; fix critical CVE-2020-3`)
	h.write("/etc/zypp/zypp.conf", "[main]\nmultiversion = provides:multiversion(kernel)\n")
	h.Env = append(h.Env, "ZYPP_CONF="+h.Path("/etc/zypp/zypp.conf"))
	r, _ := h.run(Order{Operation: patchspec.Install}, "")
	h.lines(planned(r), ", ", "install kernel-default 2-1")
	h.lines(h.sh(rpmList+" | sort"), "\n", "broken 1-1\nkernel-default 1-1\nkernel-default 2-1\nrelease.native 9-1\nsticky 1-1")
	wantPart(t, states(r), "Missing sticky.noarch 1-1 -> 2-1 Security Critical: pinned on this host")
	wantPart(t, r.Problem(), "nothing provides")

	m, _, err := pkgmanager.Open(h.Tools)
	testcheck.NoError(t, err)
	h.sh("mkdir -p run; rm -rf var/run; ln -s ../run var/run")
	h.write("/run/zypp.pid", fmt.Sprint(os.Getpid()))
	release := time.AfterFunc(time.Second, func() { _ = os.Remove(h.Path("/run/zypp.pid")) })
	_, err = m.Resolve(t.Context(), pkgmanager.InstallRequest{Install: []patchspec.Target{{Name: "spare", Arch: patchspec.NoArch, Version: "1-1"}}})
	same(t, "error", err, nil)
	same(t, "returned while locked", release.Stop(), false)
}
