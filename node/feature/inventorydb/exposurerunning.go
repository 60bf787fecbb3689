package inventorydb

// An update on disk does not fix the code that is already running. This file finds the CVEs of the
// running kernel, and of replaced packages, whose old version a process still runs after an update.
//
// Hosts with the same release and update channels form a class, and share its advisory data. If a
// host's code cannot be identified, the host gets a doubt: a reason to report it as unknown.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/spec/advisory"
)

// groups collects hosts by a key, in a stable order.
type groups[K comparable] struct {
	keys  []K
	hosts map[K]hostSet
}

func (g *groups[K]) add(x *exposure, key K, host int) {
	if g.hosts == nil {
		g.hosts = map[K]hostSet{}
	}
	if g.hosts[key] == nil {
		g.keys = append(g.keys, key)
		g.hosts[key] = x.newSet()
	}
	g.hosts[key].add(host)
}

// matchKernels matches the running kernels, once for each group of hosts with the same kernels.
func (x *exposure) matchKernels() error {
	type setup struct {
		class                *hostClass
		uname, build, images string
	}
	var all groups[setup]
	for i, h := range x.hosts {
		if h.class == nil {
			continue
		}
		if h.container {
			x.doubtSharedKernel(h)
			continue
		}
		if x.cve == "" || h.class.data.InKernel(x.cve) {
			all.add(x, setup{h.class, h.uname, h.build, fmt.Sprint(h.images)}, i)
		}
	}

	for _, k := range all.keys {
		if err := x.checkLimits(); err != nil {
			return err
		}
		x.matchKernel(k.class, all.hosts[k])
	}
	return nil
}

// doubtSharedKernel makes a container unknown if the question names a CVE of the kernel. Otherwise, its
// packages can be assessed, and a doubt that nothing can resolve would only hide that.
func (x *exposure) doubtSharedKernel(h *exposedHost) {
	for _, cve := range x.namedCVEs {
		if h.class.data.InKernel(strings.ToUpper(cve)) {
			h.addDoubt("a container runs the kernel of its machine: check that machine for " + cve)
		}
	}
}

// matchKernel adds the findings of hosts that have the same running and installed kernels.
func (x *exposure) matchKernel(c *hostClass, hosts hostSet) {
	first := slices.Collect(hosts.all())[0]
	sample := x.hosts[first]
	var images []advisory.Package
	for _, i := range sample.images {
		images = append(images, x.images[i])
	}
	running, newest, problem := c.data.Release.RunningKernel(sample.uname, sample.build, images)
	problem = cmp.Or(problem, tooLongReason(running), tooLongReason(newest)) // two matches for each host need no quota

	// Every kernel of a distribution has advisories.
	anyCVE := func(string) bool { return true }
	if problem == "" && !c.data.Lists(running, anyCVE) {
		problem = "the advisory data has nothing about the running kernel " + sample.uname + ", which may be from another vendor"
	}
	if problem != "" {
		x.markUnknown(hosts, problem)
		return
	}

	x.addKernel(c, running, x.kernelFindings(c, running, newest), hosts)
}

// kernelFindings returns the findings of the running kernel. A CVE that the newest installed kernel
// does not have only needs a reboot, and gets the status StillRunning.
func (x *exposure) kernelFindings(c *hostClass, running, newest advisory.Package) []advisory.Finding {
	findings := slices.Clone(x.match(c, running)) // match caches its result
	remaining := x.match(c, newest)
	byCVE := func(f advisory.Finding, cve string) int { return strings.Compare(f.CVE, cve) }
	for i := range findings {
		if _, found := slices.BinarySearchFunc(remaining, findings[i].CVE, byCVE); !found {
			findings[i].Status = fleet.StillRunning
		}
	}
	return findings
}

// addKernel records the findings of a running kernel. Hosts that differ only in their older kernels
// share an entry of x.packages.
func (x *exposure) addKernel(c *hostClass, running advisory.Package, findings []advisory.Finding, hosts hostSet) {
	i := slices.IndexFunc(x.packages, func(e affectedPackage) bool {
		sameKernel := e.running == runningKernel && e.Package == running && e.release == c.data.Release
		return sameKernel && slices.Equal(e.findings, findings)
	})
	if i >= 0 {
		x.packages[i].hosts.include(hosts)
	} else {
		x.add(c, running, runningKernel, findings, hosts)
	}
}

// replacedPackage is an old version of a package that programs still run on hosts of one class.
type replacedPackage struct {
	class *hostClass
	advisory.Package
	programs string
}

// readReplaced groups the hosts by the replaced packages that they report with a version.
func (x *exposure) readReplaced() (groups[replacedPackage], error) {
	const nameColumn, programsColumn = 1, 6
	var all groups[replacedPackage]
	err := x.eachRow("replaced", "Name, FullVersion, Source, SourceVersion, Module, Programs", allRows, func(h *exposedHost, s *sqlite3.Stmt) {
		r := replacedPackage{class: h.class, Package: packageAt(s, nameColumn), programs: s.ColumnText(programsColumn)}
		if h.class == nil || h.class.data.Release.IsKernel(r.Package) {
			return // there is no data for the host, or matchKernels covers the package
		}
		if r.Version == "" {
			x.doubtUnknownVersion(h, r.Package, r.programs)
			return
		}
		all.add(x, r, x.index[h.key])
	})
	return all, err
}

// matchReplaced adds the CVEs that are fixed on disk, but remain in a process that runs the old version.
// If the installed version still has a CVE, matchInstalled has already reported it.
func (x *exposure) matchReplaced() error {
	all, err := x.readReplaced()
	if err != nil {
		return err
	}

	installed := map[string][]affectedPackage{}
	for _, e := range x.packages {
		installed[e.Name] = append(installed[e.Name], e)
	}
	byName := map[string][]replacedPackage{}
	for _, r := range all.keys {
		byName[r.Name] = append(byName[r.Name], r)
	}

	// Work name by name, so that hostsByCVE runs once for each. A host can report thousands of
	// installed and replaced versions under one name.
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		unfixed := x.hostsByCVE(installed[name])
		for _, r := range byName[name] {
			if err := x.checkLimits(); err != nil {
				return err
			}
			findings := x.matchWithinQuota(r.class, r.Package, all.hosts[r])
			for _, e := range groupByFixedHosts(findings, all.hosts[r], unfixed) {
				x.add(r.class, r.Package, r.programs, e.findings, e.hosts)
			}
		}
	}
	return nil
}

// doubtUnknownVersion makes a host unknown if a replaced package, whose version it did not
// report, may be vulnerable. programs names what still runs the package.
func (x *exposure) doubtUnknownVersion(h *exposedHost, p advisory.Package, programs string) {
	if programs == "" {
		// Hosts report a package whose unpacking was interrupted as replaced, without any programs.
		h.addDoubt(p.Name + " is half-installed: install it again")
		return
	}

	// The search by Lists counts against the host's quota.
	if !h.charge(matchCost{effort: h.class.data.Effort(p)}) {
		return
	}
	if p.Source == "" || h.class.data.Lists(p, x.only) {
		h.addDoubt(fmt.Sprintf("an unknown, replaced version of %s is still running: restart %s", p.Name, programs))
	}
}

// hostsByCVE returns the hosts on which each CVE affects one of the packages.
func (x *exposure) hostsByCVE(packages []affectedPackage) map[string]hostSet {
	hosts := map[string]hostSet{}
	for _, e := range packages {
		for _, f := range e.findings {
			if hosts[f.CVE] == nil {
				hosts[f.CVE] = x.newSet()
			}
			hosts[f.CVE].include(e.hosts)
		}
	}
	return hosts
}

// groupByFixedHosts groups the findings of a replaced package by the hosts that have installed their fix.
func groupByFixedHosts(findings []advisory.Finding, hosts hostSet, unfixed map[string]hostSet) (parts []affectedPackage) {
	for _, f := range findings {
		_, fixed := hosts.split(unfixed[f.CVE])
		i := slices.IndexFunc(parts, func(e affectedPackage) bool { return slices.Equal(e.hosts, fixed) })
		if i < 0 {
			i = len(parts)
			parts = append(parts, affectedPackage{hosts: fixed})
		}
		f.Status = fleet.StillRunning
		parts[i].findings = append(parts[i].findings, f)
	}
	return parts
}
