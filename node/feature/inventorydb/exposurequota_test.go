package inventorydb

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/advisory"
	"fleet/node/spec/inventoryspec"
)

func numbered(format string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprintf(format, 1000+i))
	}
	return all
}

// A host beyond its quota is unknown, and a host that shares a package with it keeps its result.
func TestInventedPackages(t *testing.T) {
	const cves = 2000
	const tooMany = maxHostFindings/cves + 10
	var replaced []inventoryspec.Replaced
	for _, programs := range numbered("program%d", tooMany) {
		replaced = append(replaced, inventoryspec.Replaced{Name: "old", FullVersion: "1", Source: "tar", SourceVersion: "1", Programs: programs})
	}

	for name, liar := range map[string]debian{
		"affected versions": {packages: numbered("tar tar 1.%d", tooMany)},
		"fixed packages":    {packages: numbered("tar%d tar 3", maxHostEffort/cves+1)},
		"replaced packages": {replaced: replaced},
		"long version":      {packages: []string{"tar tar 3" + strings.Repeat(".0", maxPackageText)}},
	} {
		t.Run(name, func(t *testing.T) {
			h, f := exposedFleet(t)
			h.advisories.load(t, "debian-12", numbered("CVE-2026-%d tar 2", cves)...)
			liar.release = "12"
			liar.container = true
			liar.packages = append(liar.packages, "ztar tar 1")
			h.debian(t, f, "liar", liar)
			h.debian(t, f, "honest", debian{release: "12", container: true, packages: []string{"ztar tar 1"}})

			r := h.exposure(t, f, fleet.DescribeExposureRequest{ByHost: true})
			if len(r.Unknown) != 1 || r.Unknown[0].Name != "liar" {
				t.Errorf("unknown hosts: %v", r.Unknown)
			}
			if honest := r.ByHost[1]; honest.ByStatus[fleet.FixAvailable] != cves {
				t.Errorf("the other host has %+v", honest)
			}
		})
	}
}

func TestExhaustedHostCostsNothingMore(t *testing.T) {
	h := newQuorumHost(t)
	h.advisories.load(t, "debian-12", sshCVE+" openssh 2")
	x := &exposure{
		hosts: []*exposedHost{{used: matchCost{findings: maxHostFindings - 1}}},
		only:  func(string) bool { return true },
	}
	class := &hostClass{data: h.advisories.data["debian-12"], matched: map[matchKey][]advisory.Finding{}}
	for _, version := range numbered("1.%d", 100) {
		x.matchWithinQuota(class, advisory.Package{Source: "openssh", SourceVersion: version}, hostSet{1})
	}
	if len(class.matched) != 2 {
		t.Errorf("%d versions were matched, want the last within the quota and the first beyond it", len(class.matched))
	}
}

// Without quotes, both hosts' repositories print alike, and the host with FIPS packages looks clean.
func TestHostCannotChooseTheClassOfAnother(t *testing.T) {
	h := newQuorumHost(t)
	h.advisories.load(t, "ubuntu-24.04", sshCVE+" openssh 2")
	liar := &exposedHost{platform: "ubuntu", version: "24.04", repositories: [][2]string{{"noble ubuntu-fips.list] [noble", "ubuntu.list"}}}
	fips := &exposedHost{platform: "ubuntu", version: "24.04", repositories: [][2]string{{"noble", "ubuntu-fips.list"}, {"noble", "ubuntu.list"}}}
	x := &exposure{queryRun: &queryRun{request: h.question("", "")}, hosts: []*exposedHost{liar, fips}}

	testcheck.NoError(t, x.classify())
	if !strings.Contains(fips.doubt, "FIPS") {
		t.Errorf("the host with FIPS packages has the doubt %q", fips.doubt)
	}
}

// Hosts that run the same replaced version can have installed different fixes.
func TestStillRunningOnSomeHosts(t *testing.T) {
	h, f := exposedFleet(t)
	h.advisories.load(t, "debian-12", "CVE-2026-1002 openssh 2", "CVE-2026-1003 openssh 3")
	replaced := []inventoryspec.Replaced{{Name: "sshd", FullVersion: "0.9", Source: "openssh", SourceVersion: "0.9", Programs: "sshd"}}
	for _, version := range []string{"1", "2", "3"} {
		h.debian(t, f, "web"+version, debian{release: "12", container: true, packages: []string{"sshd openssh " + version}, replaced: replaced})
	}
	h.want(t, f, "SELECT node, CVE FROM cve WHERE Status = 'still running' ORDER BY 1, 2", "", "web2 CVE-2026-1002; web3 CVE-2026-1002; web3 CVE-2026-1003")
}
