package pkgmanager

// A source entry names its components and architectures. If the entry of the security suite has fewer
// than that of the release, the packages from the others are offered no fixes, and so look patched.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// An archivePart is what one package list covers of a suite.
type archivePart struct{ component, arch string }

func (t aptTarget) part() archivePart { return archivePart{t["Component"], t["Architecture"]} }

// checkSecurityComponents adds a problem to f for each list of the release that has installed packages,
// and no counterpart in the security suite. It judges only the distribution's own suites, because a
// mirror that signs its own may have merged components.
func (a *apt) checkSecurityComponents(ctx context.Context, f *patchscan.Found, all []*aptList) error {
	secured := map[archivePart]bool{}
	var securitySuites []string
	for _, l := range all {
		if l.official() && l.security && !l.foreign {
			secured[l.part] = true
			securitySuites = append(securitySuites, l.suite)
		}
	}
	if len(secured) == 0 || len(unsecuredLists(all, secured)) == 0 {
		return nil // without any security suite, patchscan reports that
	}

	// apt has no list for a component that is configured but still empty.
	configured, err := a.Read(ctx, "apt-get", "indextargets", "--no-release-info", "Created-By: Packages")
	if err != nil {
		return err
	}
	for stanza := range strings.SplitSeq(configured, "\n\n") {
		if t := aptTarget(pkgtool.ParseFields(stanza)); slices.Contains(securitySuites, t["Release"]) {
			secured[t.part()] = true
		}
	}

	for _, gap := range unsecuredLists(all, secured) {
		const text = "no security source covers %s for %s, which has %s; add that component and architecture to the entry for %s"
		problem := fmt.Sprintf(text, gap.list.Names[0], gap.list.part.arch, textlist.Abbreviate(gap.packages), securitySuites[0])
		f.Problems = append(f.Problems, problem)
	}
	return nil
}

// An unsecuredList is a list of the release, with its installed packages that get no security fixes.
type unsecuredList struct {
	list     *aptList
	packages []string
}

// unsecuredLists returns the lists of the release with packages that are in no secured part of it.
func unsecuredLists(all []*aptList, secured map[archivePart]bool) (gaps []unsecuredList) {
	accounted := map[string]bool{} // by ID; a package for all architectures is in the list of each
	for _, l := range all {
		if l.official() && secured[l.part] {
			for id := range l.packages {
				accounted[id] = true
			}
		}
	}

	for _, l := range all {
		if !l.Release {
			continue
		}

		gap := unsecuredList{list: l}
		for id := range l.packages {
			if !accounted[id] {
				accounted[id] = true
				name, _ := patchspec.SplitID(id)
				gap.packages = append(gap.packages, name)
			}
		}
		if len(gap.packages) > 0 {
			gaps = append(gaps, gap)
		}
	}
	return gaps
}
