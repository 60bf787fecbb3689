package inventorydb

// A host can invent packages, and each would cost every query time and memory. So each host has
// a quota. Beyond it, the host is unknown, and its remaining packages are not matched.

import (
	"cmp"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/advisory"
)

const (
	// The quota of one host in one query.
	maxHostEffort   = 2_000_000 // see advisory.Data.Effort
	maxHostFindings = 100_000

	// maxPackageText limits the bytes of a name or version, which add to the cost of each finding.
	maxPackageText = 256

	// An installed package counts against quotas only if at most rareHosts have it. One host
	// cannot invent a more common one, and listing the hosts of all those would take too long.
	rareHosts = 32

	// maxHeldFindings bounds the memory of a query, however many hosts invent packages.
	maxHeldFindings = 5_000_000
)

// matchCost is an amount of a host's quota.
type matchCost struct{ effort, findings int }

// charge adds to what a host has used, and reports whether it is still within its quota.
func (h *exposedHost) charge(cost matchCost) bool {
	h.used.effort += cost.effort
	h.used.findings += cost.findings
	if h.used.effort <= maxHostEffort && h.used.findings <= maxHostFindings {
		return true
	}
	h.doubt = cmp.Or(h.doubt, "the host reports too many packages with advisories, so only some were checked")
	return false
}

// charge charges each host, and removes those from the set that have exceeded their quota.
func (x *exposure) charge(hosts hostSet, cost matchCost) {
	for i := range hosts.all() {
		if !x.hosts[i].charge(cost) {
			hosts.drop(i)
		}
	}
}

// matchWithinQuota is match at the expense of the hosts that have the package. It removes the
// hosts from the set that become unknown instead. Each pays in full, even for a cached result,
// so that the charge does not depend on other hosts.
func (x *exposure) matchWithinQuota(c *hostClass, p advisory.Package, hosts hostSet) []advisory.Finding {
	if problem := tooLongReason(p); problem != "" {
		x.markUnknown(hosts, problem)
		clear(hosts)
		return nil
	}

	x.charge(hosts, matchCost{effort: c.data.Effort(p)})
	if hosts.count() == 0 {
		return nil
	}

	findings := x.match(c, p)
	x.charge(hosts, matchCost{findings: len(findings)})
	return findings
}

// tooLongReason returns why a package is too long to match, or "".
func tooLongReason(p advisory.Package) string {
	source, version := p.Upstream()
	if max(len(p.Name), len(p.Version), len(p.Module), len(source), len(version)) <= maxPackageText {
		return ""
	}
	return fmt.Sprintf("the package %.64q has a name or version of more than %d bytes", p.Name, maxPackageText)
}

// checkLimits returns an error if the query as a whole is out of memory or time.
func (x *exposure) checkLimits() error {
	if x.heldFindings > maxHeldFindings {
		return fleet.Errorf(fleet.TooLarge, "the hosts have too many different vulnerable packages for one query").WithHint("select fewer hosts")
	}
	return x.db.GetInterrupt().Err()
}
