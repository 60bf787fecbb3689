// Package advisory matches installed packages against the distributions' vulnerability data.
//
//   - osv.go reduces OSV records and CISA's catalog to a Record for each release.
//   - data.go stores and loads the records of one release.
//   - match.go, streams.go and kernel.go decide whether a package is affected.
//   - modules.go and builds.go handle records that omit a package, or are for another build of it.
//   - foreign.go recognizes packages that a release's records do not cover.
//   - definitions.go validates what the log holds: imported sets and accepted risks.
package advisory

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
)

// Release names a distribution and its version, such as debian-12 or sles-15.6.
type Release string

// KEV is the name of CISA's catalog of known exploited vulnerabilities, which is stored like a release.
const KEV Release = "kev"

// distribution is how one vendor's records relate to its packages.
type distribution struct {
	deb      bool // otherwise rpm
	byBinary bool // records name binary packages, not source packages
	minor    bool // each minor version has its own records

	listsBinaries  bool // records name source packages, and list the binaries of each
	partialModules bool // some records omit packages of a module
}

// distributions is indexed by the ID in os-release.
var distributions = map[string]distribution{
	"debian":        {deb: true},
	"ubuntu":        {deb: true, minor: true},
	"almalinux":     {byBinary: true, partialModules: true},
	"rhel":          {byBinary: true},
	"rocky":         {partialModules: true},
	"sles":          {minor: true, listsBinaries: true},
	"opensuse-leap": {minor: true, listsBinaries: true},
}

var versionNumber = lazyregexp.New(`^([0-9]{1,3})(\.[0-9]{1,3})?`)

// ReleaseOf returns the release for the ID and VERSION_ID of os-release, or "" if it is not supported.
func ReleaseOf(id, version string) Release {
	id = strings.TrimSuffix(id, "_sap")
	d, ok := distributions[id]
	m := versionNumber.FindStringSubmatch(version)
	if !ok || m == nil {
		return ""
	}

	major, dotMinor := m[1], cmp.Or(m[2], ".0")
	if d.minor {
		return Release(id + "-" + major + dotMinor)
	}
	return Release(id + "-" + major)
}

// cut splits "opensuse-leap-15.6" into "opensuse-leap" and "15.6". Without a hyphen, id is empty.
func (r Release) cut() (id, version string) {
	i := strings.LastIndexByte(string(r), '-')
	return string(r[:max(i, 0)]), string(r[i+1:])
}

func (r Release) distribution() distribution {
	id, _ := r.cut()
	return distributions[id]
}

// Valid reports whether r is KEV or a release of a supported distribution.
func (r Release) Valid() bool {
	if r == KEV {
		return true
	}
	return r != "" && ReleaseOf(r.cut()) == r
}

// Manager returns the package manager of the release, as the inventory names it.
func (r Release) Manager() string {
	if r.distribution().deb {
		return "dpkg"
	}
	return "rpm"
}

// ListsUnfixed reports whether the vendor publishes records before it has a fix.
func (r Release) ListsUnfixed() bool { return r.distribution().deb }

func (r Release) compare(a, b string) int {
	if r.distribution().deb {
		return pkgversion.Deb(a, b)
	}
	return pkgversion.RPM(a, b)
}

// A channel is a set of repositories whose fixes differ from the release's, such as those for
// extended support. A channel's records apply only to the hosts that have enabled it. The exception
// is the channel subscription, whose records are considered for every host.
const (
	subscription = "subscription" // Ubuntu Pro, Red Hat's ELS and SUSE's LTSS
	sap          = "sap"
	eusPrefix    = "eus-" // Red Hat's update services for one minor version, as in eus-9.2

	// FIPS is the channel of Ubuntu's certified packages, whose records are not imported.
	FIPS = "fips"
)

// Regular expressions for the products whose records are imported.
const (
	redHatProducts = `enterprise_linux|rhel_els|enterprise_linux_eus|rhel_(?:eus|e4s|aus|tus)`

	suseAddOns   = `Module for .+|[A-Za-z ]+ Extension|Software Development Kit`
	suseEditions = `Server LTSS[^0-9]*|Server for SAP [Aa]pplications`
	suseProducts = `Server|` + suseAddOns + `|` + suseEditions
)

// OSV names the product that a package belongs to in its "ecosystem". Each vendor has its own form:
//
//	Ecosystem                                   Release        Channel
//	Debian:12                                   debian-12
//	Ubuntu:Pro:22.04:LTS                        ubuntu-22.04   subscription
//	Red Hat:rhel_eus:9.2::baseos                rhel-9         eus-9.2
//	SUSE:Linux Enterprise Server 15 SP4-LTSS    sles-15.4      subscription
var (
	// Groups: Pro, a variant before the version, the version, and a variant after it.
	ubuntuEcosystem = lazyregexp.New(`^Ubuntu:(Pro:)?([^:]+:)?([0-9]{2}\.[0-9]{2})(?::LTS)?(:.+)?$`)
	// Groups: the product and its version.
	redHatEcosystem = lazyregexp.New(`^Red Hat:(` + redHatProducts + `):([0-9.]+)(:|$)`)
	// Groups: the product, its version and its service pack.
	suseEcosystem = lazyregexp.New(`^SUSE:Linux Enterprise (` + suseProducts + `) ([0-9.]+)(?: SP([0-9]+))?(-LTSS)?$`)

	plainEcosystems = map[string]string{
		"Debian:":        "debian",
		"AlmaLinux:":     "almalinux",
		"Rocky Linux:":   "rocky",
		"openSUSE:Leap ": "opensuse-leap",
	}
)

// parseEcosystem returns the release and channel of an OSV package. The release is "" for other products.
func parseEcosystem(ecosystem, name string) (_ Release, channel string) {
	for prefix, id := range plainEcosystems {
		if version, ok := strings.CutPrefix(ecosystem, prefix); ok {
			return ReleaseOf(id, version), ""
		}
	}

	if m := ubuntuEcosystem.FindStringSubmatch(ecosystem); m != nil {
		isPro := m[1] != ""
		isVariant := m[2] != "" || m[4] != ""

		// A variant such as Ubuntu:Pro:FIPS:20.04:LTS reuses the names of the standard packages, so
		// its records would match those too. Only its kernel has a name of its own.
		if isVariant && !strings.HasPrefix(name, "linux-") {
			return "", ""
		}
		if isPro {
			channel = subscription
		}
		return ReleaseOf("ubuntu", m[3]), channel
	}

	if m := redHatEcosystem.FindStringSubmatch(ecosystem); m != nil {
		product, version := m[1], m[2]
		if product == "rhel_els" {
			channel = subscription
		} else if product != "enterprise_linux" {
			channel = eusPrefix + version
		}
		return ReleaseOf("rhel", version), channel
	}

	if m := suseEcosystem.FindStringSubmatch(ecosystem); m != nil {
		product, version, servicePack := m[1], m[2], m[3]
		if strings.Contains(ecosystem, "LTSS") {
			channel = subscription
		} else if strings.HasPrefix(product, "Server for SAP") {
			channel = sap
		}
		return ReleaseOf("sles", version+"."+cmp.Or(servicePack, "0")), channel
	}
	return "", ""
}

var (
	subscriptionRepository = lazyregexp.New(`-(infra|apps)-(legacy-)?security$|-els-|LTSS`)
	eusRepository          = lazyregexp.New(`-(eus|e4s|aus|tus)-`)
)

// Channels returns the channels of a host, given the ID and VERSION_ID of its os-release. Each
// repository is the name and file of an enabled one.
func Channels(id, version string, repositories [][2]string) (channels []string) {
	if id == "sles_sap" {
		channels = append(channels, sap)
	}
	for _, r := range repositories {
		switch name, file := r[0], r[1]; {
		case id == "ubuntu" && strings.Contains(file, "ubuntu-fips"):
			channels = append(channels, FIPS)
		case subscriptionRepository.MatchString(name):
			channels = append(channels, subscription)
		case id == "rhel" && eusRepository.MatchString(name):
			channels = append(channels, eusPrefix+version)
		}
	}
	slices.Sort(channels)
	return slices.Compact(channels)
}
