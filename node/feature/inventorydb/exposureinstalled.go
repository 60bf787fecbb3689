package inventorydb

// This file finds the CVEs of installed packages. The table row_application has each distinct package
// version once, and has_application links it to its hosts. A package is therefore matched against the
// advisories once for each class, which is the hosts with the same release and update channels.

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/spec/advisory"
)

// fewHosts is the limit up to which it is faster to look up each host's packages than to scan all packages.
const fewHosts = 100

// onQueriedHosts limits the rows of has_application to the hosts that the user asked about.
const onQueriedHosts = `"host id" IN (SELECT host FROM "all hosts")`

// These columns of installedPackagesSQL follow the five that packageAt reads.
const (
	builtUsingColumn = 5 + iota
	managerColumn
	publisherColumn
	rowIDColumn
	commonColumn
)

// installedPackagesSQL returns the query that lists the distinct installed packages.
func (x *exposure) installedPackagesSQL() string {
	// Older agents report no SourceVersion, and the binary's version would give wrong results.
	const query = `
		SELECT Name, FullVersion, Source, SourceVersion, Module, BuiltUsing, Manager, Publisher, "row id", %s
		FROM main.row_application r
		WHERE SourceVersion IS NOT NULL AND %s`

	// This subquery has a row for each host with the package r. The OFFSET finds out whether there
	// are more than rareHosts, without counting them all.
	installations := `SELECT 1 FROM main.has_application h WHERE h."row id" = r."row id" AND ` + x.dayCondition()
	isCommon := fmt.Sprintf("(%s LIMIT 1 OFFSET %d)", installations, rareHosts)

	isInstalled := fmt.Sprintf("EXISTS (%s)", installations)
	if len(x.hosts) <= fewHosts {
		const lookUpByHost = `"row id" IN (SELECT "row id" FROM main.has_application h WHERE %s AND %s)`
		isInstalled = fmt.Sprintf(lookUpByHost, x.dayCondition(), onQueriedHosts)
	}
	return fmt.Sprintf(query, isCommon, isInstalled)
}

// packageHostsSQL returns the query that lists the hosts of one package, given its row ID.
func (x *exposure) packageHostsSQL() string {
	query := `SELECT "host id" FROM main.has_application h WHERE "row id" = ? AND ` + x.dayCondition()
	if len(x.hosts) <= fewHosts {
		query += " AND " + onQueriedHosts
	}
	return query
}

// matchInstalled matches all packages except kernels, and collects the kernel images.
func (x *exposure) matchInstalled() error {
	if len(x.classes) == 0 {
		return nil
	}

	hostsOf := x.packageHostsSQL()
	return x.db.run(x.installedPackagesSQL(), func(s *sqlite3.Stmt) error {
		p := installedPackage{Package: packageAt(s, 0), common: s.ColumnBool(commonColumn)}
		p.BuiltUsing = s.ColumnText(builtUsingColumn)
		p.hosts = sync.OnceValues(func() (hostSet, error) {
			hosts := x.newSet()
			err := x.db.run(hostsOf, x.collectHosts(hosts), s.ColumnInt64(rowIDColumn))
			return hosts, err
		})

		manager, publisher := s.ColumnText(managerColumn), s.ColumnText(publisherColumn)
		for _, c := range x.classes {
			if c.data.Release.Manager() != manager {
				continue
			}
			if err := x.collectImage(c, p); err != nil {
				return err
			}
			if err := x.matchPackage(c, p); err != nil {
				return err
			}
			if err := x.doubtOldBuild(c, p, publisher); err != nil {
				return err
			}
		}
		return x.checkLimits()
	})
}

// installedPackage is a row of the table "application".
type installedPackage struct {
	advisory.Package
	common bool                    // more than rareHosts have it
	hosts  func() (hostSet, error) // slow for a common package
}

func (p installedPackage) hostsIn(c *hostClass) (hostSet, error) {
	all, err := p.hosts()
	if err != nil {
		return nil, err
	}
	in, _ := all.split(c.hosts)
	return in, nil
}

// collectImage records a kernel image for matchKernels.
func (x *exposure) collectImage(c *hostClass, p installedPackage) error {
	if !advisory.IsImage(p.Name) {
		return nil
	}
	hosts, err := p.hostsIn(c)
	if err != nil {
		return err
	}

	for i := range hosts.all() {
		x.hosts[i].images = append(x.hosts[i].images, len(x.images))
	}
	x.images = append(x.images, p.Package)
	return nil
}

// doubtOldBuild makes the hosts of a class unknown that have an rpm from an earlier release.
func (x *exposure) doubtOldBuild(c *hostClass, p installedPackage, publisher string) error {
	why := c.data.Release.WhyOldBuild(p.Package, publisher)
	if why == "" || c.data.Release.IsKernel(p.Package) { // only the running kernel counts
		return nil
	}
	hosts, err := p.hostsIn(c)
	if err != nil {
		return err
	}
	x.markUnknown(hosts, why)
	return nil
}

// matchPackage adds the findings of an installed package on the hosts of one class.
func (x *exposure) matchPackage(c *hostClass, p installedPackage) error {
	if c.data.Effort(p.Package) == 0 || c.data.Release.IsKernel(p.Package) {
		return nil // no advisory names the package, or matchKernels covers it
	}

	if p.common && tooLongReason(p.Package) == "" {
		return x.matchCommonPackage(c, p)
	}

	// A compromised host could slow the query down by inventing packages. Matching a rare or
	// oversized package is therefore charged to the quotas of the hosts that report it.
	hosts, err := p.hostsIn(c)
	if err != nil {
		return err
	}
	findings := x.matchWithinQuota(c, p.Package, hosts)
	x.addInstalled(c, p, findings, hosts)
	return nil
}

// matchCommonPackage is matchPackage without quotas. It lists the package's hosts only if there is
// something to report, because that is slow, and most packages have no findings.
func (x *exposure) matchCommonPackage(c *hostClass, p installedPackage) error {
	findings := x.match(c, p.Package)
	if len(findings) == 0 && x.whyUncertain(c, p, findings) == "" {
		return nil
	}

	hosts, err := p.hostsIn(c)
	if err != nil {
		return err
	}
	x.addInstalled(c, p, findings, hosts)
	return nil
}

// addInstalled records the findings of a package for the hosts that have it.
func (x *exposure) addInstalled(c *hostClass, p installedPackage, findings []advisory.Finding, hosts hostSet) {
	if hosts.count() == 0 {
		return
	}

	if why := x.whyUncertain(c, p, findings); why != "" {
		x.markUnknown(hosts, why)
	}
	x.add(c, p.Package, installedCode, findings, hosts)
}

// whyUncertain returns why a package may have a CVE that is not among its findings, or "".
func (x *exposure) whyUncertain(c *hostClass, p installedPackage, findings []advisory.Finding) string {
	for _, cve := range x.namedCVEs {
		// An rpm module has parallel streams, such as nodejs:18 and nodejs:20, with separate fixes.
		if c.data.OnlyOtherStreams(p.Package, cve) {
			return fmt.Sprintf("%s is fixed only in other streams of %s: this one is not affected, or has no fix", cve, p.Name)
		}

		isCVE := func(id string) bool { return strings.EqualFold(id, cve) }
		found := slices.ContainsFunc(findings, func(f advisory.Finding) bool { return isCVE(f.CVE) })
		if !found && c.data.Release.IsBackport(p.Package) && c.data.Lists(p.Package, isCVE) {
			return fmt.Sprintf("%.100s %.100s is from backports or a PPA, so its version does not show whether it has %s", p.Name, p.Version, cve)
		}
	}
	return c.data.WhyLeftOver(p.Package, x.asksAbout)
}

// asksAbout reports whether a CVE can change the answer to the question.
func (x *exposure) asksAbout(cve string) bool {
	if len(x.namedCVEs) > 0 {
		return slices.ContainsFunc(x.namedCVEs, func(id string) bool { return strings.EqualFold(id, cve) })
	}
	if x.onlyExploitedRows {
		return x.exploited.Describe(cve) != nil
	}
	return x.only(cve)
}

func (x *exposure) collectHosts(hosts hostSet) func(*sqlite3.Stmt) error {
	return func(s *sqlite3.Stmt) error {
		if i, ok := x.index[s.ColumnInt64(0)]; ok {
			hosts.add(i)
		}
		return nil
	}
}

// packageAt reads a package from the five columns that start at index i.
func packageAt(s *sqlite3.Stmt, i int) advisory.Package {
	return advisory.Package{
		Name:          s.ColumnText(i),
		Version:       s.ColumnText(i + 1),
		Source:        s.ColumnText(i + 2),
		SourceVersion: s.ColumnText(i + 3),
		Module:        s.ColumnText(i + 4),
	}
}
