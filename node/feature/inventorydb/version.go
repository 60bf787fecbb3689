package inventorydb

import (
	"cmp"
	"strings"
)

// compareVersions is the general version order. It applies to apk packages, to
// versions of anything but packages, and where debs and rpms are sorted together.
//
// A version has the form [EPOCH:]VERSION[-RELEASE], and the three are compared in that order. The
// last two are compared part by part: "1.10~rc2" has the parts 1, 10, ~, rc and 2.
func compareVersions(a, b string) int {
	epochA, a := cutEpoch(a)
	epochB, b := cutEpoch(b)
	if c := compareDigits(epochA, epochB); c != 0 {
		return c
	}
	a, releaseA := cutRelease(a)
	b, releaseB := cutRelease(b)
	if c := compareParts(a, b); c != 0 {
		return c
	}
	return compareParts(releaseA, releaseB)
}

func cutEpoch(v string) (epoch, rest string) {
	if epoch, rest, ok := strings.Cut(v, ":"); ok && epoch != "" && strings.Trim(epoch, "0123456789") == "" {
		return epoch, rest
	}
	return "", v
}

func cutRelease(v string) (version, release string) {
	if i := strings.LastIndexByte(v, '-'); i >= 0 {
		return v[:i], v[i+1:]
	}
	return v, ""
}

// Ranks of what can follow a common prefix, such as "1.0", lowest first.
const (
	rankBefore  = iota // 1.0~rc1, or apk's 1.0_rc1
	rankEnd            // 1.0
	rankAfter          // rpm's 1.0^git1
	rankLetters        // 1.0a
	rankPlus           // 1.0+dfsg
	rankDot            // 1.0.el9
	rankDigits         // 1.0.1
)

// part is a run of digits or letters, or a symbol that affects the order. Its text matters only
// between parts of the same rank.
type part struct {
	rank int
	text string
}

func compareParts(a, b string) int {
	for a != "" || b != "" {
		var x, y part
		x, a = nextPart(a)
		y, b = nextPart(b)
		if c := cmp.Compare(x.rank, y.rank); c != 0 {
			return c
		}
		if x.rank == rankDigits {
			if c := compareDigits(x.text, y.text); c != 0 {
				return c
			}
		} else if c := strings.Compare(x.text, y.text); c != 0 {
			return c
		}
	}
	return 0
}

// apkBefore lists apk's pre-release suffixes, which sort before the plain version.
var apkBefore = []string{"_alpha", "_beta", "_pre", "_rc"}

// nextPart splits the first part off v. At the end of v, that part has rankEnd.
func nextPart(v string) (part, string) {
	for _, s := range apkBefore {
		if strings.HasPrefix(v, s) {
			return part{rankBefore, s}, v[len(s):]
		}
	}

	letterRank := rankLetters
	for ; v != ""; v = v[1:] {
		switch c := v[0]; {
		case c == '~':
			return part{rank: rankBefore}, v[1:]
		case c == '^':
			return part{rank: rankAfter}, v[1:]
		case c == '+':
			return part{rank: rankPlus}, v[1:]
		case isDigit(c):
			digits, rest := cutWhile(v, isDigit)
			return part{rankDigits, digits}, rest
		case isLetter(c):
			letters, rest := cutWhile(v, isLetter)
			return part{letterRank, letters}, rest
		default:
			// Any other character is a separator. It is skipped, but letters rank higher after it.
			letterRank = rankDot
		}
	}
	return part{rank: rankEnd}, ""
}

// cutWhile splits v before the first byte that does not match.
func cutWhile(v string, matches func(byte) bool) (prefix, rest string) {
	n := 0
	for n < len(v) && matches(v[n]) {
		n++
	}
	return v[:n], v[n:]
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isLetter(c byte) bool { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c >= 0x80 }

// compareDigits compares numbers of any length.
func compareDigits(a, b string) int {
	a, b = strings.TrimLeft(a, "0"), strings.TrimLeft(b, "0")
	return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}
