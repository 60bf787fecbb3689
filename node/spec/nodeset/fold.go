package nodeset

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Fold formats host names as a compact node set, with consecutive numbers as ranges:
// "web[01-17,19]". The names can be in any order.
func Fold(names []string) string {
	names = slices.Clone(names)
	slices.SortFunc(names, Compare)

	var out []string
	for _, g := range groupNames(names) {
		if len(g.numbers) == 0 {
			out = append(out, g.prefix+g.suffix)
			continue
		}
		out = append(out, g.prefix+formatRanges(g.numbers, g.width)+g.suffix)
	}
	return strings.Join(out, ",")
}

// nameShape is what the names in one range have in common.
type nameShape struct {
	prefix, suffix string
	width          int // 0: without leading zeros
}

// nameGroup is the names of one shape, or a single name without a number.
type nameGroup struct {
	nameShape
	numbers []uint64
}

// groupNames groups names by their shape, in the order of first appearance.
func groupNames(names []string) (groups []*nameGroup) {
	// web10 has no leading zero, but continues the range of web09. So find the padded widths first.
	isPadded := map[nameShape]bool{}
	for _, name := range names {
		if prefix, digits, suffix := splitNumber(name); padded(digits) {
			isPadded[nameShape{prefix, suffix, len(digits)}] = true
		}
	}

	byShape := map[nameShape]*nameGroup{}
	for _, name := range names {
		prefix, digits, suffix := splitNumber(name)
		shape := nameShape{prefix, suffix, len(digits)}
		if digits == "" {
			groups = append(groups, &nameGroup{nameShape: shape})
			continue
		}
		if !isPadded[shape] {
			shape.width = 0
		}

		g := byShape[shape]
		if g == nil {
			g = &nameGroup{nameShape: shape}
			byShape[shape] = g
			groups = append(groups, g)
		}
		number, _ := strconv.ParseUint(digits, 10, 64) // splitNumber gives at most maxDigits digits
		g.numbers = append(g.numbers, number)
	}
	return groups
}

// formatRanges formats ascending numbers. Brackets are used only if there are several.
func formatRanges(numbers []uint64, width int) string {
	text := func(n uint64) string { return fmt.Sprintf("%0*d", width, n) }
	var parts []string
	for start := 0; start < len(numbers); {
		end := start // index of the last number in this run of consecutive ones
		for end+1 < len(numbers) && numbers[end+1] == numbers[end]+1 {
			end++
		}
		if start == end {
			parts = append(parts, text(numbers[start]))
		} else {
			parts = append(parts, text(numbers[start])+"-"+text(numbers[end]))
		}
		start = end + 1
	}

	if len(numbers) == 1 {
		return parts[0]
	}
	return "[" + strings.Join(parts, ",") + "]"
}

// splitNumber splits a name at the last number before its first dot: "web12.x" gives "web",
// "12", ".x". digits is empty if there is no number, the number is too long, or the name
// contains a node ID.
func splitNumber(name string) (prefix, digits, suffix string) {
	first, rest := name, ""
	if dot := strings.IndexByte(name, '.'); dot > 0 {
		first, rest = name[:dot], name[dot:]
	}

	end := len(first)
	for end > 0 && !isDigit(first[end-1]) {
		end--
	}
	begin := end
	for begin > 0 && isDigit(first[begin-1]) {
		begin--
	}

	hasNodeID := strings.Contains(name, "mi-")
	if begin == end || end-begin > maxDigits || hasNodeID {
		return name, "", ""
	}
	return first[:begin], first[begin:end], first[end:] + rest
}

// Compare orders names naturally: web2 before web10.
func Compare(a, b string) int {
	restA, restB := a, b
	for restA != "" && restB != "" {
		digitsA, digitsB := leadingDigits(restA), leadingDigits(restB)
		if digitsA > 0 && digitsB > 0 {
			if order := compareNumbers(restA[:digitsA], restB[:digitsB]); order != 0 {
				return order
			}
			restA, restB = restA[digitsA:], restB[digitsB:]
			continue
		}

		if restA[0] != restB[0] {
			return cmp.Compare(restA[0], restB[0])
		}
		restA, restB = restA[1:], restB[1:]
	}

	// The name that ended first is lower. The text breaks a tie, as between web01 and web1.
	return cmp.Or(cmp.Compare(len(restA), len(restB)), strings.Compare(a, b))
}

// compareNumbers compares decimal numbers of any length. Without leading zeros, the longer one is greater.
func compareNumbers(a, b string) int {
	a, b = strings.TrimLeft(a, "0"), strings.TrimLeft(b, "0")
	return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}

func leadingDigits(s string) (n int) {
	for n < len(s) && isDigit(s[n]) {
		n++
	}
	return n
}
