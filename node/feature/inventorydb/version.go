package inventorydb

import (
	"cmp"
	"strings"
)

// compareVersions is the general version order. It applies to apk packages, to
// versions of anything but packages, and where debs and rpms are sorted together.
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

// Ranks of what can follow a common prefix, lowest first: 1.0~rc1, 1.0_rc1 (apk), 1.0,
// 1.0^git1 (rpm), 1.0a, 1.0+dfsg, 1.0.el9, 1.0.1.
const (
	rankBefore = iota
	rankEnd
	rankAfter
	rankLetters
	rankPlus
	rankDot
	rankDigits
)

// part is a run of digits or letters, ranked by the separator before it.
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

func nextPart(v string) (part, string) {
	for _, s := range apkBefore {
		if strings.HasPrefix(v, s) {
			return part{rankBefore, s}, v[len(s):]
		}
	}
	rank := rankLetters
	for ; v != ""; v = v[1:] {
		switch c := v[0]; {
		case c == '~':
			return part{rank: rankBefore}, v[1:]
		case c == '^':
			return part{rank: rankAfter}, v[1:]
		case c == '+':
			return part{rank: rankPlus}, v[1:]
		case isDigit(c):
			n := 0
			for n < len(v) && isDigit(v[n]) {
				n++
			}
			return part{rankDigits, v[:n]}, v[n:]
		case isLetter(c):
			n := 0
			for n < len(v) && isLetter(v[n]) {
				n++
			}
			return part{rank, v[:n]}, v[n:]
		}
		rank = rankDot
	}
	return part{rank: rankEnd}, ""
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isLetter(c byte) bool { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c >= 0x80 }

// compareDigits compares numbers of any length.
func compareDigits(a, b string) int {
	a, b = strings.TrimLeft(a, "0"), strings.TrimLeft(b, "0")
	return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}
