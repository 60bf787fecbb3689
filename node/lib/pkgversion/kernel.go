package pkgversion

import (
	"strings"

	"fleet/node/lib/lazyregexp"
)

var (
	// Red Hat style: VERSION-RELEASE.ARCH[+VARIANT]. Some variants are named
	// inside the release instead.
	archSuffix     = lazyregexp.New(`^(.*)\.((?:x86_64|aarch64|i[3-6]86|ppc64|s390x|armv7|riscv64|loongarch64).*)$`)
	releaseVariant = lazyregexp.New(`[.0-9](uek|rt|elrepo|plus)`)

	// Debian and SUSE style: VERSION[-ABI]-FLAVOUR. A few flavors start with a digit.
	versionField   = lazyregexp.New(`^(?:rc|arch)?[0-9]|^lp[0-9]`)
	numericFlavour = lazyregexp.New(`^(?:[4-6]86(?:-pae)?$|[0-9]+k)`)
)

// Kernel splits a release, as "uname -r" prints it, into a flavour and a version.
// Only kernels of the same flavour are comparable. RPM orders the versions of
// any distribution; Deb also orders those of Debian and its derivatives.
//
//	release                         flavor        version
//	5.14.0-427.el9.x86_64+debug     x86_64+debug  5.14.0-427.el9
//	5.15.0-206.153.7.el8uek.x86_64  uek.x86_64    5.15.0-206.153.7.el8uek
//	6.1.0-9-cloud-amd64             cloud-amd64   6.1.0-9
//	6.1.0-9-686-pae                 686-pae       6.1.0-9
//	6.13-rc7-amd64                  amd64         6.13~rc7
func Kernel(release string) (flavour, version string) {
	if m := archSuffix.FindStringSubmatch(release); m != nil {
		version, arch := m[1], m[2]
		if variant := releaseVariant.FindStringSubmatch(version); variant != nil {
			return variant[1] + "." + arch, version
		}
		return arch, version
	}

	// The first field is always part of the version. The flavor starts at the next field that does not
	// look like a version, or that starts a numeric flavor such as 686-pae or 64kb.
	const maxFields = 5
	fields := strings.SplitN(release, "-", maxFields)
	flavourStart := 1
	for flavourStart < len(fields) {
		rest := strings.Join(fields[flavourStart:], "-")
		if !versionField.MatchString(fields[flavourStart]) || numericFlavour.MatchString(rest) {
			break
		}
		flavourStart++
	}
	version = strings.Join(fields[:flavourStart], "-")
	flavour = strings.Join(fields[flavourStart:], "-")

	// A tilde sorts a release candidate before its release.
	return flavour, strings.Replace(version, "-rc", "~rc", 1)
}
