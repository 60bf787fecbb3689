package inventorydb

// Hosts with the same release and update channels form a class. They share their security advisories,
// so each distinct package is matched only once for the class. If the advisories are missing or
// insufficient, a host gets a doubt: a reason to report it as unknown instead of unaffected.

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/advisory"
)

// hostClass is the hosts for which a package has the same findings.
type hostClass struct {
	data     *advisory.Data
	channels []string
	hosts    hostSet
	matched  map[matchKey][]advisory.Finding
}

// matchKey has all that the findings of a package depend on.
type matchKey struct {
	name, version, module string
	ownVersion            bool   // version is that of the package itself, not only of its source
	binary                string // the package's own name, if the release tells the binaries of a source apart
}

// classify puts hosts with the same release and update channels in one class. A host without
// advisory data gets no class.
func (x *exposure) classify() error {
	classes := map[string]*hostClass{}   // by release and channels
	bySettings := map[string]placement{} // a cache, because many hosts have the same settings

	for i, h := range x.hosts {
		// Hosts report these values themselves. Without quotes, a host could craft values that give
		// the same key as those of other hosts, and so choose their class. placeHost quotes its key too.
		settings := fmt.Sprintf("%q %q %q", h.platform, h.version, h.repositories)
		placed, ok := bySettings[settings]
		if !ok {
			placed = x.placeHost(h, classes)
			bySettings[settings] = placed
		}

		h.class = placed.class
		h.doubt = placed.doubt
		if h.class != nil {
			h.class.hosts.add(i)
		}
	}
	return nil
}

// placement is the class of a host, and its doubt about the advisory data, if any.
type placement struct {
	class *hostClass // nil without advisory data
	doubt string
}

// placeHost finds the class of a host. It adds a new class to classes and to x.classes.
func (x *exposure) placeHost(h *exposedHost, classes map[string]*hostClass) placement {
	release := advisory.ReleaseOf(h.platform, h.version)
	channels := advisory.Channels(h.platform, h.version, h.repositories)
	data, doubt := x.dataFor(h, release, channels)

	key := fmt.Sprintf("%q %q", release, channels)
	if data != nil && classes[key] == nil {
		classes[key] = &hostClass{data: data, channels: channels, hosts: x.newSet(), matched: map[matchKey][]advisory.Finding{}}
		x.classes = append(x.classes, classes[key])
	}
	return placement{class: classes[key], doubt: doubt}
}

// dataFor returns the advisories for a host, or nil, and why they may not answer the question.
func (x *exposure) dataFor(h *exposedHost, release advisory.Release, channels []string) (_ *advisory.Data, doubt string) {
	if release == "" {
		return nil, "fleet has no source of advisories for " + strings.TrimSpace(h.platform+" "+h.version)
	}
	if slices.Contains(channels, advisory.FIPS) {
		return nil, "fleet does not read the advisories for Ubuntu's FIPS packages"
	}

	data, doubt := x.request.Advisories(release)
	if doubt != "" {
		return data, doubt
	}

	// A CVE that the data does not list has no findings, which would look like a pass.
	for _, id := range x.namedCVEs {
		if data.Describe(id) != nil || data.Describe(strings.ToUpper(id)) != nil {
			continue
		}
		if !advisory.IsCVE(strings.ToUpper(id)) {
			return data, fmt.Sprintf("%.64s is not a CVE; an advisory that names CVEs is listed under those", id)
		}
		reason := "has no fix yet"
		if release.ListsUnfixed() {
			reason = "is newer"
		}
		return data, fmt.Sprintf("the advisory data for %s, which ends on %s, does not list %s: it %s, or does not apply",
			release, data.Newest.Format(time.DateOnly), id, reason)
	}
	return data, ""
}

// match returns the findings of a package. They are cached, so the caller must not change them.
func (x *exposure) match(c *hostClass, p advisory.Package) []advisory.Finding {
	name, version := c.data.Release.Key(p)
	key := matchKey{name: name, version: version, module: p.Module, ownVersion: version == p.Version}
	if c.data.Release.ListsBinaries() {
		key.binary = p.Name
	}

	findings, ok := c.matched[key]
	if !ok {
		findings = c.data.Match(p, c.channels, x.only)
		c.matched[key] = findings
		x.heldFindings += len(findings)
	}
	return findings
}
