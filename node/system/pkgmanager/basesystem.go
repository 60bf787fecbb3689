package pkgmanager

// A host that has lost the repository of its operating system is offered no updates for it, and so
// looks patched. Names do not identify that repository, because mirrors rename it. Its content does:
// it has packages that only a distribution ships. A mirror of updates may lack some of those, so any
// version of any one of them is enough.

import (
	"slices"
	"strings"

	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// The core packages differ by format, because add-on repositories ship the other format's tools.
var (
	coreDebs = []string{"libc6", "bash", "coreutils", "dpkg"}
	coreRPMs = []string{"glibc", "bash", "coreutils", "rpm"}
)

// installedAmong returns those of names that the host has.
func installedAmong(f *patchscan.Found, names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return !slices.ContainsFunc(f.Packages, func(p patchspec.Package) bool { return p.Name == name })
	})
}

// markBase sets f.Core, and marks the repositories that have one of those packages.
func (c *catalog) markBase(f *patchscan.Found) {
	f.Core = installedAmong(f, coreRPMs)
	for _, name := range f.Core {
		for _, b := range c.byName[name] {
			c.repos[b.repo].Base = true
		}
	}
}

// markBase marks the lists that have a version of an installed package, if it is a core package.
func (p *policy) markBase(f *patchscan.Found, installed *patchspec.Package, lists map[string]*aptList) {
	if !slices.Contains(coreDebs, installed.Name) {
		return
	}

	for _, v := range p.versions {
		for _, name := range v.lists {
			list := lists[name]
			if list == nil {
				continue // not a repository, such as dpkg's status file
			}
			earlierRelease := list.foreign && f.Compare(v.version, installed.Version) < 0
			if !earlierRelease {
				list.Base = true
			}
		}
	}
}

// isOfficialSecurity reports whether l is the main component of the distribution's own security suite.
// Early in a release, that has no core package yet.
func (l *aptList) isOfficialSecurity() bool {
	return l.official() && l.security && !l.foreign && strings.HasSuffix(l.Names[0], "/main")
}

// distributionList returns the largest list of the base system or, if there is none, of all lists.
func distributionList(all []*aptList) *aptList {
	candidates := slices.DeleteFunc(slices.Clone(all), func(l *aptList) bool { return !l.Base })
	if len(candidates) == 0 {
		candidates = all
	}
	return slices.MaxFunc(candidates, func(a, b *aptList) int { return len(a.packages) - len(b.packages) })
}
