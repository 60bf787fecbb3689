package pkgmanager

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// policy is what "apt-cache policy" prints for one package:
//
//	curl:
//	  Installed: 7.88-1
//	  Candidate: 7.88-2
//	  Version table:
//	     7.88-2 500
//	        500 http://mirror/debian bookworm/main amd64 Packages
//	 *** 7.88-1 100
//	        100 /var/lib/dpkg/status
//
// The candidate is the version that apt would install. Each version has a priority, and is
// followed by the lists that have it, with their priorities. A version normally has the highest
// priority of its lists, so a difference reveals a pin on the package; see apt_preferences(5).
type policy struct {
	name, candidate string
	versions        []policyVersion
}

type policyVersion struct {
	version  string
	priority int      // after the pins of this package
	general  int      // the highest priority of its lists
	phased   bool     // Ubuntu is still rolling it out
	deferred bool     // phased, and not yet for this host
	lists    []string // as aptList.description
}

var (
	// policyVersionLine captures the version and priority in " *** 1.2-3 500". Only the installed
	// version has the stars.
	policyVersionLine = lazyregexp.New(`^ (?:\*\*\*|   ) (\S+) (-?\d{1,9})(?: |$)`)

	// policyListLine captures the priority and description of a list that has the version above it.
	policyListLine = lazyregexp.New(`^ {6,}(-?\d{1,9}) (.+)`)
)

// parsePolicy reads the output of "apt-cache policy". A line without indentation starts a package.
func parsePolicy(out string) (all []policy) {
	for line := range strings.Lines(out) {
		line = strings.TrimSuffix(line, "\n")
		if line != "" && line[0] != ' ' {
			name, _, _ := strings.Cut(line, ":")
			all = append(all, policy{name: name})
		}
		if len(all) == 0 {
			continue
		}

		p := &all[len(all)-1]
		if candidate, ok := strings.CutPrefix(line, "  Candidate: "); ok {
			p.candidate = candidate
		} else if m := policyVersionLine.FindStringSubmatch(line); m != nil {
			priority, _ := strconv.Atoi(m[2]) //nolint:errcheck // the pattern admits only numbers
			phased := strings.Contains(line, "(phased")
			p.versions = append(p.versions, policyVersion{version: m[1], priority: priority, phased: phased})
		} else if m := policyListLine.FindStringSubmatch(line); m != nil && len(p.versions) > 0 {
			v := &p.versions[len(p.versions)-1]
			priority, _ := strconv.Atoi(m[1]) //nolint:errcheck // the pattern admits only numbers
			v.general = max(v.general, priority)
			v.lists = append(v.lists, textlist.OneSpace(m[2]))
		}
	}
	return all
}

// aptDefault is the priority of a list without pins.
const aptDefault = 500

// aptTargetRelease is the highest priority that is not a pin.
const aptTargetRelease = 990

// dropped reports whether the repositories no longer list a version, so that it is known only
// from an old index that a peer kept.
func (v policyVersion) dropped() bool {
	return len(v.lists) == 1 && strings.Contains(v.lists[0], PeerView+aptOld)
}

// excludesUpdates reports whether the host's pins exclude the package's updates in the current
// indexes. The answer is also used for dropped versions, to which apt cannot apply pins by
// origin or release.
func (p *policy) excludesUpdates(f *patchscan.Found, installed *patchspec.Package) (excluded bool) {
	for _, v := range p.versions {
		if v.dropped() || v.phased || f.Compare(v.version, installed.Version) <= 0 {
			continue
		}
		if v.priority >= aptDefault {
			return false // apt would accept this update
		}
		if v.priority < v.general {
			excluded = true // a pin lowered it
		}
	}
	return excluded
}

// addUpdatesAndFixes sorts the versions of a package into f:
//
//   - f.Fixes gets those that are in a security list.
//   - f.Updates gets the newer ones that the host should have, even if a pin holds them back.
//   - f.OnRequest gets the newer ones that apt-get upgrade ignores by design: backports, for example,
//     and deferred versions without a security fix.
//
// It also records the package in each list that has it, which addSources needs.
func (p *policy) addUpdatesAndFixes(f *patchscan.Found, installed *patchspec.Package, lists map[string]*aptList) {
	p.markBase(f, installed, lists)

	id := installed.ID()
	var candidate policyVersion
	if i := slices.IndexFunc(p.versions, func(v policyVersion) bool { return v.version == p.candidate }); i >= 0 {
		candidate = p.versions[i]
	}

	for _, v := range p.versions {
		u := patchscan.Update{Target: patchspec.Target{Name: installed.Name, Arch: installed.Arch, Version: v.version}}
		pinned := p.pinnedOut(f, installed, v, candidate)
		if pinned {
			u.Hold = patchspec.PinnedReason
		}

		var securityList *aptList
		u.Sources, securityList = v.registerInLists(id, lists, pinned)
		isSecurityFix := securityList != nil
		if isSecurityFix {
			f.Fixes[id] = append(f.Fixes[id], patchscan.Fix{
				Name:           installed.Name,
				Version:        v.version,
				Classification: patchspec.SecurityClass,
				Origin:         securityList.Origin,
			})
		}

		if v.version == installed.Version && len(u.Sources) > 0 {
			f.Listed = append(f.Listed, installed.Target)
		}
		if f.Compare(v.version, installed.Version) <= 0 {
			continue // not an update
		}

		switch {
		case v.deferred && !pinned && !p.hasSecurityFix(f, installed.Version, v.version, lists):
			// Ubuntu's phased rollout has not reached this host, and the update can wait.
			f.OnRequest = append(f.OnRequest, u)
			f.Deferred = append(f.Deferred, id)

		case !pinned, isSecurityFix, v.inRegularList(candidate):
			// The host should have this update. If a pin prevents that, u.Hold reports it.
			f.Updates[id] = append(f.Updates[id], u)

		default:
			// apt takes this version only if it is named, as with backports.
			if v.requestable(candidate) {
				u.Hold = ""
			}
			f.OnRequest = append(f.OnRequest, u)
		}
	}
}

// registerInLists records the package id in each repository list that has this version. It returns
// those lists as sources, and the first one that makes the version a security fix, or nil.
func (v policyVersion) registerInLists(id string, lists map[string]*aptList, pinned bool) (sources []*patchscan.Source, security *aptList) {
	for _, name := range v.lists {
		list := lists[name]
		if list == nil {
			continue // not a repository, such as dpkg's status file
		}
		sources = append(sources, &list.Source)
		list.packages[id] = true

		// The security suite of another release counts only if apt would install from it.
		applies := !list.foreign || !pinned
		if list.security && applies {
			security = cmp.Or(security, list)
		}
	}
	return sources, security
}

// inRegularList reports whether v is fully released in a list from which apt normally upgrades the package.
func (v policyVersion) inRegularList(candidate policyVersion) bool {
	return !v.phased && v.general >= max(candidate.general, aptDefault)
}

// pinnedOut reports whether the host's priorities keep apt from taking a version.
func (p *policy) pinnedOut(f *patchscan.Found, installed *patchspec.Package, v, candidate policyVersion) bool {
	if candidate.version == "" || f.Compare(v.version, candidate.version) > 0 {
		return true // apt chose an older version, or none
	}
	if v.priority < min(candidate.priority, aptDefault) {
		return true // an older version is acceptable only at a normal priority, or the candidate's
	}
	return v.dropped() && p.excludesUpdates(f, installed)
}

// requestable reports whether installing v instead of the candidate overrides no pin.
func (v policyVersion) requestable(candidate policyVersion) bool {
	if candidate.priority > min(candidate.general, aptTargetRelease) {
		return false // a pin selects the candidate
	}
	if v.phased && v.priority > 0 {
		return true // phasing can lower the priority without a pin
	}
	return v.priority >= v.general
}

// hasSecurityFix reports whether a security list has a version in the range (after, upTo].
func (p *policy) hasSecurityFix(f *patchscan.Found, after, upTo string, lists map[string]*aptList) bool {
	for _, v := range p.versions {
		if f.Compare(v.version, after) <= 0 || f.Compare(v.version, upTo) > 0 {
			continue
		}
		for _, name := range v.lists {
			if list := lists[name]; list != nil && list.security {
				return true
			}
		}
	}
	return false
}
