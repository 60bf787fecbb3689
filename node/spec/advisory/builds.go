package advisory

// A vendor can maintain several builds of one source package in a release, each with its own fixes:
//
//   - SUSE builds libtiff5 from tiff 4.0, and libtiff6 from tiff 4.6. Its records list the binaries.
//   - Rocky Linux's special interest groups rebuild the kernel, with a suffix such as ".cloud.1.0".
//     The IDs of their records start with RXSA.
//
// The entries for a package's own build decide. If a CVE has only entries for another build, a lower
// version is unknown: it may be affected, but cannot be updated to that fix.

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// ListsBinaries reports whether the packages of one source and version can have different findings,
// although they have the same Key.
func (r Release) ListsBinaries() bool { return r.distribution().listsBinaries }

// binaries returns the packages that SUSE lists for a source package.
func (a *osvAffected) binaries() (names []string) {
	var versionsByName []map[string]string
	if err := json.Unmarshal(a.Ecosystem.Binaries, &versionsByName); err != nil {
		return nil // without a list, the entry applies to all packages of the source
	}
	for _, versions := range versionsByName {
		names = slices.AppendSeq(names, maps.Keys(versions))
	}
	slices.Sort(names)
	return names
}

// omitsBinary reports whether an entry lists binary packages, but not p.
func (a *Affected) omitsBinary(p Package) bool {
	return len(a.Binaries) > 0 && !slices.Contains(a.Binaries, p.Name)
}

// rebuiltVersion captures "5.14.0-2.el9_4" and ".cloud" in "5.14.0-2.el9_4.cloud.1.0".
var rebuiltVersion = lazyregexp.New(`^(.+\.el[0-9][0-9_.]*)(\.[a-z]+)`)

// foreignRebuild reports whether an entry is for a special rebuild that p is not. stock is the
// version that was rebuilt.
func (a *Affected) foreignRebuild(p Package) (stock string, foreign bool) {
	if !strings.HasPrefix(a.record.ID, "RXSA-") {
		return "", false
	}
	m := rebuiltVersion.FindStringSubmatch(a.Fixed)
	if m == nil {
		return "", false
	}

	stock, suffix := m[1], m[2]
	return stock, !strings.Contains(p.Version, suffix)
}

// preferOwnBuild returns the entries for the build of p, or all entries if there are none.
func preferOwnBuild(entries []*Affected, p Package) []*Affected {
	var own []*Affected
	for _, a := range entries {
		if _, foreign := a.foreignRebuild(p); !foreign && !a.omitsBinary(p) {
			own = append(own, a)
		}
	}
	if len(own) == 0 {
		return entries
	}
	return own
}

// fixesOtherBuild reports whether the fixed version of an entry is not an update of p.
func (a *Affected) fixesOtherBuild(p Package) bool {
	if _, foreign := a.foreignRebuild(p); foreign {
		return true
	}

	// SUSE lists only the binaries of each product, so an omission alone does not mean another build.
	return a.omitsBinary(p) && upstreamVersion(a.Fixed) != upstreamVersion(p.SourceVersion)
}
