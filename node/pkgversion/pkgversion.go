// Package pkgversion orders package versions as dpkg and rpm do. Patching,
// kernel checks and SQL all use it, so they cannot disagree.
//
// The go-deb-version and go-rpm-version libraries compare the epoch, version
// and release. This package splits them itself and prepares the input where a
// library would reject it or differ from the real tool.
package pkgversion

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	deb "github.com/knqyf263/go-deb-version"
	rpm "github.com/knqyf263/go-rpm-version"
)

// Deb compares two [epoch:]version[-revision] strings as dpkg does and returns
// -1, 0 or 1. Invalid versions are ordered too, consistently.
func Deb(a, b string) int {
	x, y := split(a), split(b)
	return slices.CompareFunc(x[:], y[:], debPart)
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
	return slices.CompareFunc(parts(a), parts(b), rpmPart)
}

// split returns the epoch, version and release. Both tools split at the last
// hyphen; go-rpm-version would use the first.
func split(s string) [3]string {
	epoch, release := "0", ""
	if e, rest, ok := strings.Cut(s, ":"); ok && strings.Trim(e, "0123456789") == "" {
		epoch, s = cmp.Or(e, "0"), rest
	}
	if i := strings.LastIndexByte(s, '-'); i >= 0 {
		s, release = s[:i], s[i+1:]
	}
	return [3]string{epoch, s, release}
}

func rpmPart(a, b string) int {
	if a == b {
		return 0
	}
	parse := func(s string) rpm.Version { return rpm.NewVersion("0:" + strings.ReplaceAll(s, "-", ".")) }
	return parse(a).Compare(parse(b))
}

var (
	number     = regexp.MustCompile(`[1-9][0-9]*`)
	longNumber = regexp.MustCompile(`[0-9]{10}`) // may overflow a 32-bit int
	debInvalid = regexp.MustCompile(`[^0-9A-Za-z.+~:-]`)
)

func debPart(a, b string) int {
	if a == b {
		return 0
	}
	if longNumber.MatchString(a) || longNumber.MatchString(b) {
		a, b = rankNumbers(a, b)
	}
	parse := func(s string) deb.Version {
		// The prefix and suffix make any part valid and preserve the order.
		v, _ := deb.NewVersion("0:0." + debInvalid.ReplaceAllString(s, "_") + "-0")
		return v
	}
	x := parse(a)
	return cmp.Compare(x.Compare(parse(b)), 0)
}

// rankNumbers replaces each non-zero number with its rank. dpkg compares numbers
// of any length, but go-deb-version treats all that overflow an int as equal.
func rankNumbers(a, b string) (string, string) {
	byValue := func(x, y string) int { return cmp.Or(cmp.Compare(len(x), len(y)), cmp.Compare(x, y)) }
	all := number.FindAllString(a+" "+b, -1)
	slices.SortFunc(all, byValue)
	rank := func(n string) string {
		i, _ := slices.BinarySearchFunc(all, n, byValue)
		return strconv.Itoa(i + 1)
	}
	return number.ReplaceAllStringFunc(a, rank), number.ReplaceAllStringFunc(b, rank)
}
