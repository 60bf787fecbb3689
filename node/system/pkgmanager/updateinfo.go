package pkgmanager

// An rpm repository publishes its advisories in updateinfo.xml. Each advisory lists the package
// versions that fix an issue, for every architecture and module stream. This file turns them into a
// host's fixes in two passes: readErrata keeps the packages whose names the host knows, and assign
// matches those with the installed packages.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// advisory is an entry of updateinfo.xml. The package managers' own listings omit its
// repository, and the packages that are not installed or not available.
type advisory struct {
	ID         string       `xml:"id"`
	Type       string       `xml:"type,attr"`
	Status     string       `xml:"status,attr"`
	Severity   string       `xml:"severity"`
	Issued     advisoryDate `xml:"issued"`
	Updated    advisoryDate `xml:"updated"`
	References []struct {
		Type string `xml:"type,attr"`
		ID   string `xml:"id,attr"`
	} `xml:"references>reference"`
	Collections []struct {
		Module   moduleStream `xml:"module"`
		Packages []struct {
			Name    string `xml:"name,attr"`
			Arch    string `xml:"arch,attr"`
			Epoch   string `xml:"epoch,attr"`
			Version string `xml:"version,attr"`
			Release string `xml:"release,attr"`
		} `xml:"package"`
	} `xml:"pkglist>collection"`
}

// moduleStream identifies a build of a dnf module, such as the stream 18 of nodejs. A host enables
// at most one stream of a module. The fields are empty if an advisory names no module.
type moduleStream struct {
	Name    string `xml:"name,attr"`
	Stream  string `xml:"stream,attr"`
	Context string `xml:"context,attr"`
}

type advisoryDate struct {
	Date string `xml:"date,attr"`
}

// time is zero if the format is unknown; the fix then counts from when it was first seen.
func (d advisoryDate) time() time.Time {
	const timestampBits = 33 // Unix times until the year 2242
	if seconds, err := strconv.ParseUint(d.Date, 10, timestampBits); err == nil {
		return time.Unix(int64(seconds), 0).UTC()
	}
	for _, layout := range []string{time.DateTime, "2006-01-02 15:04", time.DateOnly, time.RFC3339} {
		if t, err := time.Parse(layout, strings.TrimSuffix(d.Date, " UTC")); err == nil {
			return t.UTC()
		}
	}
	return time.Time{}
}

// fix returns the fields that the fixes of all of the advisory's packages share.
func (a *advisory) fix() *patchscan.Fix {
	capitalize := func(s string) string {
		s = strings.ToLower(strings.TrimSpace(s))
		if s == "" || s == "none" {
			return ""
		}
		return strings.ToUpper(s[:1]) + s[1:]
	}

	x := &patchscan.Fix{
		Classification: capitalize(a.Type),
		Severity:       capitalize(a.Severity),
		IDs:            []string{strings.TrimSpace(a.ID)},
		Released:       a.Issued.time(),
	}
	if patchscan.SeverityRank(x.Severity) == 0 {
		x.Severity = "" // Unspecified, Unknown, N/A
	}
	if updated := a.Updated.time(); updated.After(x.Released) {
		x.Revised = updated
	}

	for _, r := range a.References {
		if strings.EqualFold(r.Type, "cve") && r.ID != "" {
			x.IDs = append(x.IDs, r.ID)
		}
	}
	return x
}

// erratum is one package of an advisory.
type erratum struct {
	patchspec.Target
	fix     *patchscan.Fix
	module  *moduleStream
	visible bool // this very version is installed or offered
}

// errata is the part of the repositories' advisories that can concern this host.
type errata struct {
	all       []erratum
	retracted map[patchspec.Target]bool // versions whose advisory the vendor has withdrawn
	contexts  map[moduleStream]bool     // module builds of which a package is installed or offered
}

// maxErrata limits the length of errata.all.
const maxErrata = 4 << 20

// readErrata reads the advisories of all repositories, and sets Classifies and lastAdvisory on those that have any.
func (c *catalog) readErrata(ctx context.Context, installed map[string][]*patchspec.Package) (*errata, error) {
	e := &errata{retracted: map[patchspec.Target]bool{}, contexts: map[moduleStream]bool{}}
	for _, id := range slices.Sorted(maps.Keys(c.repos)) {
		err := readMetadata(ctx, c.repos[id].repomd, "updateinfo", "update", func(a *advisory) error {
			if len(a.Collections) > 0 {
				c.repos[id].Classifies = true
			}
			fix := a.fix()
			if saved := cmp.Or(fix.Revised, fix.Released); saved.After(c.repos[id].lastAdvisory) {
				c.repos[id].lastAdvisory = saved
			}
			e.add(a, c, installed)
			if len(e.all) > maxErrata {
				return errors.New("too many advisories")
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("cannot read the advisories of repository %s: %w", id, err)
		}
	}
	return e, nil
}

// add keeps the binary packages of an advisory whose names are installed or offered.
func (e *errata) add(a *advisory, c *catalog, installed map[string][]*patchspec.Package) {
	fix := a.fix()
	for _, list := range a.Collections {
		module := list.Module
		for _, p := range list.Packages {
			t := patchspec.Target{
				Name:    p.Name,
				Arch:    cmp.Or(p.Arch, patchspec.NoArch),
				Version: joinEVR(p.Epoch, p.Version, p.Release),
			}
			isSource := t.Arch == "src" || t.Arch == "nosrc"
			knownName := len(installed[t.Name]) > 0 || len(c.byName[t.Name]) > 0
			if isSource || !knownName {
				continue
			}
			if a.Status == "retracted" {
				e.retracted[t] = true
				continue
			}

			_, isInstalled := c.vendors[t] // it has an entry for every installed version
			visible := isInstalled || slices.ContainsFunc(c.byName[t.Name], func(b *build) bool { return b.Target == t })
			e.all = append(e.all, erratum{Target: t, fix: fix, module: &module, visible: visible})
			if visible {
				e.contexts[module] = true
			}
		}
	}
}

// assign adds each erratum to f.Fixes, under the installed packages that it applies to. modules is
// the content of dnf's module state files, by section and key.
func (e *errata) assign(f *patchscan.Found, c *catalog, installed map[string][]*patchspec.Package, modules map[[2]string]string) {
	for _, entry := range e.all {
		if entry.module.Name != "" && !entry.visible && !entry.module.enabled(modules) {
			continue // it is for a module stream that this host does not use
		}

		fix := *entry.fix
		fix.Name = entry.Name
		fix.Version = entry.Version
		isInstalled := false
		for _, p := range installed[entry.Name] {
			if p.Arch == entry.Arch {
				isInstalled = true
			}
			if c.canUpgradeArch(p.Arch, entry.Arch) && e.applies(&entry, p, f) {
				f.Fixes[p.ID()] = append(f.Fixes[p.ID()], fix)
			}
		}

		// Keep the fixes of other packages too: an update may add one as a dependency or a replacement.
		if !isInstalled {
			f.Fixes[entry.ID()] = append(f.Fixes[entry.ID()], fix)
		}
	}

	f.AddReplacementFixes(installed)
}

// enabled reports whether dnf's module state files select this stream.
func (m *moduleStream) enabled(modules map[[2]string]string) bool {
	return modules[[2]string{m.Name, "state"}] == "enabled" && modules[[2]string{m.Name, "stream"}] == m.Stream
}

// applies reports whether an advisory's fix is relevant to the installed package p.
//
// A fix for a modular package may be meant for another variant: a module stream is built once
// per context, with different versions, and some distributions do not name the module in their
// advisories. When in doubt, the fix counts only if the installed version or an available
// update contains it.
func (e *errata) applies(entry *erratum, p *patchspec.Package, f *patchscan.Found) bool {
	namesModule := entry.module.Name != ""
	if namesModule && e.contexts[*entry.module] {
		return true // the host uses this very build of the module
	}
	if !namesModule && !strings.Contains(entry.Version+p.Version, ".module") {
		return true // neither version is modular, as 18.1-1.module+el8 is
	}

	// The variant is in doubt.
	if f.Compare(entry.Version, p.Version) <= 0 {
		return true
	}
	return slices.ContainsFunc(f.Updates[p.ID()], func(u patchscan.Update) bool {
		return u.Name == entry.Name && f.Compare(u.Version, entry.Version) >= 0
	})
}
