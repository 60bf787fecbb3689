package patch

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// onePetabyte is an Installed-Size, in KiB, that no disk of a test machine has room for.
const onePetabyte = "Installed-Size: 1099511627776"

// One update does not fit, so the plan warns, and the run neither drains the host nor installs any.
func TestRunThatDoesNotFitChangesNothing(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "big 1", "small 1")
	h.security("big 2; "+onePetabyte, "small 2")

	plan, _ := h.run(Order{Operation: patchspec.Scan, JSON: true}, "")
	done, _ := h.run(Order{Operation: patchspec.Install, Before: []string{"touch " + h.Path("/drained")}}, "")

	wantPart(t, fmt.Sprint(plan.Notes), "not enough disk space")
	wantPart(t, done.Problem(), "nothing was installed: not enough disk space")
	same(t, "packages", h.sh(debList), "big.all 1\nsmall.all 1")
	same(t, "downloads and drain marks", h.sh("find . -name drained -o -path './var/cache/*.deb'"), "")
}

// The state cannot be saved after the transaction, or the scan after it fails, as on a full disk.
func TestReportAfterFailureOmitsInstalledPatches(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for name, sabotage := range map[string]string{
		"state": "rm -rf ROOT/state/state.json && mkdir -p ROOT/state/state.json/full",
		"scan":  "rm -f ROOT/usr/local/bin/apt-cache",
	} {
		t.Run(name, func(t *testing.T) {
			h := newAptHost(t, "app 1", "broken 1")
			h.security("app 2; Postinst: "+strings.ReplaceAll(sabotage, "ROOT", h.Root), "broken 2; Postinst: exit 1")

			done, _ := h.run(Order{Operation: patchspec.Install}, "")

			same(t, "missing", done.Counts[patchspec.Missing], 0)
			same(t, "failed", done.Counts[patchspec.Failed], 1)
			if got := states(done); strings.Contains(got, "app.all") || done.Error == "" {
				t.Errorf("got the patches %q and the error %q, want an error and only the broken package", got, done.Error)
			}
		})
	}
}

// A large package that keeps its size needs room for one more copy, and a cached one is not downloaded.
func TestPlanHasSizes(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "same 1; Installed-Size: 300", "grows 1; Installed-Size: 100; File: /opt/grows")
	h.security("same 2; Installed-Size: 300", "grows 2; Installed-Size: 150; Depends: new", "new 2; Installed-Size: 7")

	before, _ := h.run(Order{Operation: patchspec.Scan, JSON: true}, "")
	h.sh("apt-get -y -d dist-upgrade")
	cached, _ := h.run(Order{Operation: patchspec.Scan, JSON: true}, "")

	same(t, "download", fmt.Sprint(before.Plan.Size.Download), h.sh("cat var/cache/apt/archives/*.deb | wc -c"))
	same(t, "growth", before.Plan.Size.Growth, (50+7)<<10)
	same(t, "download with a full cache", cached.Plan.Size.Download, 0)
	same(t, "needed", cached.Plan.Size.Disks[0].Needed, (50+7+300)<<10)
	same(t, "patches that would fail", len(cached.Plan.Fails), 0)
}

// dnf's plan has the size of the update's file.
func TestPlanHasSizesWithDnf(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, rockyLinux, "host app 1:1-1\nupdates app 1:2-1; fix Low CVE-2020-1")

	r, _ := h.run(Order{Operation: patchspec.Scan, JSON: true}, anySecurity)

	if r.Plan.Size == nil {
		t.Fatalf("the plan has no size; notes: %v", r.Notes)
	}
	same(t, "download", fmt.Sprint(r.Plan.Size.Download), h.sh("cat srv/updates/*.rpm | wc -c"))
}
