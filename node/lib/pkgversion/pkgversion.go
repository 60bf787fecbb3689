// Package pkgversion orders package versions as dpkg and rpm do. Patching,
// kernel checks and SQL all use it, so they cannot disagree.
//
// The go-deb-version and go-rpm-version libraries compare the epoch, version
// and release. This package splits them itself and prepares the input where a
// library would reject it or differ from the real tool.
package pkgversion

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	deb "github.com/knqyf263/go-deb-version"
	rpm "github.com/knqyf263/go-rpm-version"

	"fleet/node/lib/lazyregexp"
)

// Deb compares two [epoch:]version[-revision] strings as dpkg does and returns
// -1, 0 or 1. Invalid versions are ordered too, consistently.
func Deb(a, b string) int {
	x, y := split(a), split(b)
	return slices.CompareFunc(x[:], y[:], compareDebPart)
}

// RPM compares two [epoch:]version[-release] strings as rpm does and returns
// -1, 0 or 1. A missing release is older than any release. Invalid versions are
// ordered too, consistently.
func RPM(a, b string) int {
	parts := func(s string) []string {
		p := split(s)
		if !strings.Contains(s, "-") {
			return p[:2]
		}
		return p[:]
	}
	return slices.CompareFunc(parts(a), parts(b), compareRPMPart)
}

// split returns the epoch, version and release. Both tools split at the last
// hyphen; go-rpm-version would use the first.
func split(s string) [3]string {
	epoch, release := "0", ""
	if e, rest, ok := strings.Cut(s, ":"); ok && strings.Trim(e, "0123456789") == "" {
		epoch = cmp.Or(e, "0")
		s = rest
	}
	if i := strings.LastIndexByte(s, '-'); i >= 0 {
		s, release = s[:i], s[i+1:]
	}
	return [3]string{epoch, s, release}
}

// byLeadingNumbers decides the common case, 1.2.9 against 1.2.10, on which both
// formats agree. It returns 0 if it cannot. The libraries are too slow to sort
// a fleet's packages without it.
func byLeadingNumbers(a, b string) int {
	for {
		restA := strings.TrimLeft(a, "0123456789")
		restB := strings.TrimLeft(b, "0123456789")
		if restA == a || restB == b {
			return 0
		}

		numberA := strings.TrimLeft(a[:len(a)-len(restA)], "0")
		numberB := strings.TrimLeft(b[:len(b)-len(restB)], "0")
		if order := compareNumbers(numberA, numberB); order != 0 {
			return order
		}
		if !strings.HasPrefix(restA, ".") || !strings.HasPrefix(restB, ".") {
			return 0
		}
		a, b = restA[1:], restB[1:]
	}
}

// compareNumbers compares numbers of any length that have no leading zeros.
func compareNumbers(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// compareRPMPart compares two epochs, two versions or two releases.
func compareRPMPart(a, b string) int {
	if a == b {
		return 0
	}
	if order := byLeadingNumbers(a, b); order != 0 {
		return order
	}

	// The library parses only whole versions, and would split the part again at a colon or hyphen.
	// So give it an epoch, and replace hyphens with dots, which rpm treats alike within a part.
	parse := func(s string) rpm.Version { return rpm.NewVersion("0:" + strings.ReplaceAll(s, "-", ".")) }
	return parse(a).Compare(parse(b))
}

var (
	number     = lazyregexp.New(`[1-9][0-9]*`)
	longNumber = lazyregexp.New(`[0-9]{10}`) // may overflow a 32-bit int
	debInvalid = lazyregexp.New(`[^0-9A-Za-z.+~:-]`)
)

// compareDebPart compares two epochs, two versions or two revisions.
func compareDebPart(a, b string) int {
	if a == b {
		return 0
	}
	if order := byLeadingNumbers(a, b); order != 0 {
		return order
	}

	if longNumber.MatchString(a) || longNumber.MatchString(b) {
		a, b = rankNumbers(a, b)
	}
	versionA, versionB := wrapDebPart(a), wrapDebPart(b)
	difference := versionA.Compare(versionB)
	return cmp.Compare(difference, 0) // only its sign
}

// wrapDebPart turns any part into a valid whole version, which the library requires: "rc1" becomes
// "0:0.rc1-0". All parts get the same prefix and suffix, so their order is preserved.
func wrapDebPart(part string) deb.Version {
	v, _ := deb.NewVersion("0:0." + debInvalid.ReplaceAllString(part, "_") + "-0")
	return v
}

// rankNumbers replaces each non-zero number with its rank. dpkg compares numbers
// of any length, but go-deb-version treats all that overflow an int as equal.
// For example, "7.20260101120000" and "9.5" become "2.4" and "3.1".
func rankNumbers(a, b string) (string, string) {
	all := number.FindAllString(a+" "+b, -1)
	slices.SortFunc(all, compareNumbers)
	rank := func(n string) string {
		i, _ := slices.BinarySearchFunc(all, n, compareNumbers)
		return strconv.Itoa(i + 1)
	}
	return number.ReplaceAllStringFunc(a, rank), number.ReplaceAllStringFunc(b, rank)
}
