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
func Kernel(release string) (flavour, version string) {
	if m := archSuffix.FindStringSubmatch(release); m != nil {
		version, arch := m[1], m[2]
		if variant := releaseVariant.FindStringSubmatch(version); variant != nil {
			return variant[1] + "." + arch, version
		}
		return arch, version
	}

	fields := strings.SplitN(release, "-", 5)
	n := 1
	for n < len(fields) {
		rest := strings.Join(fields[n:], "-")
		if !versionField.MatchString(fields[n]) || numericFlavour.MatchString(rest) {
			break
		}
		n++
	}
	version = strings.Join(fields[:n], "-")
	flavour = strings.Join(fields[n:], "-")

	// A tilde sorts a release candidate before its release.
	return flavour, strings.Replace(version, "-rc", "~rc", 1)
}
