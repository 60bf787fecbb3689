package definition

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// UsesApt reports whether an OperatingSystem has deb packages. Other Linux systems have rpms.
func UsesApt(system string) bool {
	return system == "DEBIAN" || system == "UBUNTU" || system == "RASPBIAN"
}

// Fits reports whether a baseline's glob pattern matches any of values, ignoring case. "*"
// matches even if values is empty.
func Fits(pattern string, values []string) bool {
	// The wildcards of path.Match do not match a slash, so replace it on both sides.
	plain := func(s string) string { return strings.ToLower(strings.ReplaceAll(s, "/", "|")) }
	pattern = plain(pattern)
	return pattern == "*" || slices.ContainsFunc(values, func(v string) bool {
		ok, err := path.Match(pattern, plain(v))
		return ok && err == nil
	})
}

// Priorities are the values of a deb's Priority field.
var Priorities = []string{"required", "important", "standard", "optional", "extra"}

// filterValues are the values of the filters that have a fixed set.
var filterValues = map[string][]string{
	"CLASSIFICATION": {"Security", "Bugfix", "Enhancement", "Newpackage", "Recommended", "Optional", "Feature", "Document", "Yast"},
	"SEVERITY":       {"Critical", "Important", "Moderate", "Medium", "Low", "None", "Unspecified"},
	"PRIORITY":       Priorities,
}

// WindowsClassifications are the values of CLASSIFICATION on Windows.
var WindowsClassifications = []string{
	"CriticalUpdates", "DefinitionUpdates", "Drivers", "FeaturePacks", "SecurityUpdates", "ServicePacks", "Tools", "UpdateRollups", "Updates", "Upgrades",
}

var windowsFilterValues = map[string][]string{
	"CLASSIFICATION": WindowsClassifications,
	"MSRC_SEVERITY":  {"Critical", "Important", "Moderate", "Low", "Unspecified"},
	"PATCH_SET":      {"OS", "APPLICATION"},
}

var advisoryName = lazyregexp.New(`(?i)^(CVE|DSA|DLA|USN)-[0-9*]`)

// NamesAdvisory reports whether a pattern is a CVE or a Debian or Ubuntu advisory.
func NamesAdvisory(pattern string) bool { return advisoryName.MatchString(pattern) }

// Flaws lists the parts of a baseline that can never match on its operating system. They are
// not parse errors, because stored baselines must stay readable. A host with such a baseline
// has unknown compliance.
func (b *Baseline) Flaws() (flaws []string) {
	if !Patchable(b.OperatingSystem) {
		return []string{"fleet cannot patch " + b.OperatingSystem}
	}

	flaws = b.filterFlaws("GlobalFilters", b.Global)
	for i, r := range b.Rules {
		flaws = append(flaws, b.filterFlaws(fmt.Sprintf("rule %d", i+1), r.Filters)...)
	}

	for _, name := range slices.Concat(b.Approved, b.Rejected) {
		if UsesApt(b.OperatingSystem) && NamesAdvisory(name) {
			flaws = append(flaws, fmt.Sprintf("%s: apt sources have no CVE or advisory IDs, so name the package", name))
		}
		if b.OperatingSystem == Windows && NamesAdvisory(name) {
			flaws = append(flaws, fmt.Sprintf("%s: Windows updates do not reliably list their CVEs, so name the KB", name))
		}
	}
	return flaws
}

// filterFlaws returns at most one flaw for each filter.
func (b *Baseline) filterFlaws(where string, filters []Filter) (flaws []string) {
	apt := UsesApt(b.OperatingSystem)
	absent := []string{"PRIORITY", "SECTION"}
	if apt {
		absent = []string{"SEVERITY", "ADVISORY_ID", "CVE_ID"}
	}
	isAptClassification := func(v string) bool { return Fits(v, []string{"Security", "Bugfix"}) }

	for _, f := range filters {
		if slices.Contains(f.Values, "*") {
			continue
		}

		known := filterValues[f.Key]
		if b.OperatingSystem == Windows {
			known = windowsFilterValues[f.Key]
		}
		typo := slices.IndexFunc(f.Values, func(v string) bool { return known != nil && !Fits(v, known) })

		switch {
		case len(f.Values) == 0 || f.Key == "":
			flaws = append(flaws, where+": a filter needs a key and at least one value")
		case slices.Contains(absent, f.Key):
			flaws = append(flaws, fmt.Sprintf("%s: %s packages have no %s", where, b.OperatingSystem, f.Key))
		case typo >= 0:
			flaws = append(flaws, fmt.Sprintf("%s: %s %q is not one of %s", where, f.Key, f.Values[typo], strings.Join(known, ", ")))
		case apt && f.Key == "CLASSIFICATION" && !slices.ContainsFunc(f.Values, isAptClassification):
			flaws = append(flaws, fmt.Sprintf("%s: %s updates are classified only as Security or Bugfix", where, b.OperatingSystem))
		}
	}
	return flaws
}

// DelaysUnlikeSSM reports whether a rule has an approval date that fleet applies and SSM ignores.
func (b *Baseline) DelaysUnlikeSSM() bool {
	return UsesApt(b.OperatingSystem) && slices.ContainsFunc(b.Rules, func(r Rule) bool { return r.AfterDays > 0 || !r.Until.IsZero() })
}
