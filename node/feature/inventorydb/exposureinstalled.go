package inventorydb

// This file finds the CVEs of installed packages. The table row_application has each distinct package
// version once, and has_application links it to its hosts. A package is therefore matched against the
// advisories once for each class, which is the hosts with the same release and update channels.

import (
	"fmt"
	"slices"
	"sync"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/spec/advisory"
)

// fewHosts is the limit up to which it is faster to look up each host's packages than to scan all packages.
const fewHosts = 100

// installedQueries returns the SQL that lists the distinct installed packages, and the SQL that
// lists the hosts of one of them, given its row ID.
func (x *exposure) installedQueries() (packages, hostsOf string) {
	isInstalled := `EXISTS (SELECT 1 FROM main.has_application h WHERE h."row id" = r."row id" AND ` + x.dayCondition() + ")"
	hostsOf = `SELECT "host id" FROM main.has_application h WHERE "row id" = ? AND ` + x.dayCondition()
	if len(x.hosts) <= fewHosts {
		const onQueriedHosts = ` AND "host id" IN (SELECT host FROM "all hosts")`
		isInstalled = `"row id" IN (SELECT "row id" FROM main.has_application h WHERE ` + x.dayCondition() + onQueriedHosts + ")"
		hostsOf += onQueriedHosts
	}

	// The OFFSET finds out whether there are more than rareHosts, without counting all.
	isCommon := fmt.Sprintf(`(SELECT 1 FROM main.has_application h WHERE h."row id" = r."row id" AND %s LIMIT 1 OFFSET %d)`, x.dayCondition(), rareHosts)

	// Older agents report no SourceVersion, and the binary's version would give wrong results.
	packages = `SELECT Name, FullVersion, Source, SourceVersion, Module, BuiltUsing, Manager, "row id", ` + isCommon + ` FROM main.row_application r
WHERE SourceVersion IS NOT NULL AND ` + isInstalled
	return packages, hostsOf
}

// matchInstalled matches all packages except kernels, and collects the kernel images.
func (x *exposure) matchInstalled() error {
	if len(x.classes) == 0 {
		return nil
	}

	const builtUsingColumn, managerColumn, rowIDColumn, commonColumn = 5, 6, 7, 8
	packages, hostsOf := x.installedQueries()
	return x.db.run(packages, func(s *sqlite3.Stmt) error {
		p := installedPackage{Package: packageAt(s, 0), common: s.ColumnBool(commonColumn)}
		p.BuiltUsing = s.ColumnText(builtUsingColumn)
		p.hosts = sync.OnceValues(func() (hostSet, error) {
			hosts := x.newSet()
			err := x.db.run(hostsOf, x.collectHosts(hosts), s.ColumnInt64(rowIDColumn))
			return hosts, err
		})

		manager := s.ColumnText(managerColumn)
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
	in, _ := all.split(c.hosts)
	return in, err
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

// matchPackage adds the findings of an installed package on the hosts of one class.
func (x *exposure) matchPackage(c *hostClass, p installedPackage) error {
	if c.data.Effort(p.Package) == 0 || c.data.Release.IsKernel(p.Package) {
		return nil // no advisory names the package, or matchKernels covers it
	}

	// An rpm module has parallel streams, such as nodejs:18 and nodejs:20, with separate fixes.
	onlyOtherStreams := func(cve string) bool { return c.data.OnlyOtherStreams(p.Package, cve) }

	// A compromised host could slow the query down by inventing packages. Matching a rare package is
	// therefore charged to the quotas of the hosts that report it, which have to be listed first.
	// Common packages are exempt, and are matched before their hosts are listed: listing is slow,
	// and most packages have no findings.
	var findings []advisory.Finding
	exempt := p.common && tooLongReason(p.Package) == ""
	if exempt {
		findings = x.match(c, p.Package)
		if len(findings) == 0 && !slices.ContainsFunc(x.namedCVEs, onlyOtherStreams) {
			return nil
		}
	}

	hosts, err := p.hostsIn(c)
	if err != nil {
		return err
	}
	if !exempt {
		findings = x.matchWithinQuota(c, p.Package, hosts)
	}
	if hosts.count() == 0 {
		return nil
	}

	if i := slices.IndexFunc(x.namedCVEs, onlyOtherStreams); i >= 0 {
		x.markUnknown(hosts, fmt.Sprintf("%s is fixed only in other streams of %s: this one is not affected, or has no fix", x.namedCVEs[i], p.Name))
	}
	x.add(c, p.Package, installedCode, findings, hosts)
	return nil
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
