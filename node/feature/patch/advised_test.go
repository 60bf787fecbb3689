package patch

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/patchspec"
)

// A point release updates two packages, and an imported advisory lists one of them. Other advisories
// list a fix that only a vendor's version exceeds, and one that the mirror does not have yet.
func TestImportedAdvisoryMakesSecurityUpdate(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libc6 1", "libssl 1; Source: ssl", "tool 1", "web 1", "late 1")
	h.publish("main", "", "libc6 1", "libssl 3; Source: ssl", "tool 2", "late 2")
	h.publish("vendor", "Origin: Vendor\n", "web 9")
	h.security("libc6 1")
	scan := func(advised *rpc.FixesResponse) *patchspec.Report {
		r, _ := h.run(Order{Operation: patchspec.Scan, Advised: advised}, "")
		return r
	}
	same(t, "plan without advisories", planned(scan(nil)), "")

	r := scan(&rpc.FixesResponse{Imported: true, Fixes: []rpc.Fix{{Source: "ssl", Fixed: "2"}, {Source: "web", Fixed: "2"}, {Source: "late", Fixed: "3"}}})

	same(t, "plan", planned(r), "upgrade libssl.all 1 -> 3")
	same(t, "missing", r.Counts[patchspec.Missing], 1)

	// The host remembers the fix, so it does not turn compliant when the voters cannot answer.
	r = scan(&rpc.FixesResponse{Problem: "no quorum"})
	same(t, "plan without an answer", planned(r), "upgrade libssl.all 1 -> 3")
	contains(t, strings.Join(r.Notes, "\n"), "imported advisories", "no quorum")
}

// The voters cannot answer a scan, and a pending update may be a fix that only they know. That matters
// only in a fleet that imports advisories.
func TestScanWithoutImportedAdvisoriesIsUnknown(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libc6 1", "tool 1")
	h.security("libc6 1")
	scan := func(advised rpc.FixesResponse) *patchspec.Report {
		r, _ := h.run(Order{Operation: patchspec.Scan, Advised: &advised}, "")
		return r
	}
	noAnswer := rpc.FixesResponse{Problem: "no quorum"}

	scan(rpc.FixesResponse{Imported: true})
	same(t, "compliant without a pending update", scan(noAnswer).Compliant(), true)

	h.publish("main", "", "libc6 1", "tool 2")
	wantUnknown(t, scan(noAnswer), "imported advisories", "no quorum")

	scan(rpc.FixesResponse{Imported: false})
	same(t, "compliant in a fleet without advisories", scan(noAnswer).Compliant(), true)
}

// Two packages of one source have different versions. The older one decides which fixes are missing.
func TestInstalledSources(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libssl 1:2; Source: ssl (2)", "utils 1; Source: ssl", "tool 5")

	got, err := installedSources(h.Root)

	testcheck.NoError(t, err)
	same(t, "sources", fmt.Sprint(got), "[{ssl 1} {tool 5}]")
}
