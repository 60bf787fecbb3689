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
	for i := 0; i < len(numbers); {
		j := i
		for j+1 < len(numbers) && numbers[j+1] == numbers[j]+1 {
			j++
		}
		if i == j {
			parts = append(parts, text(numbers[i]))
		} else {
			parts = append(parts, text(numbers[i])+"-"+text(numbers[j]))
		}
		i = j + 1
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

	if begin == end || end-begin > maxDigits || strings.Contains(name, "mi-") {
		return name, "", ""
	}
	return first[:begin], first[begin:end], first[end:] + rest
}

// Compare orders names naturally: web2 before web10.
func Compare(a, b string) int {
	x, y := a, b
	for x != "" && y != "" {
		nx, ny := leadingDigits(x), leadingDigits(y)
		if nx > 0 && ny > 0 {
			// Without leading zeros, the longer number is greater. This works for any length.
			dx, dy := strings.TrimLeft(x[:nx], "0"), strings.TrimLeft(y[:ny], "0")
			if c := cmp.Or(cmp.Compare(len(dx), len(dy)), strings.Compare(dx, dy)); c != 0 {
				return c
			}
			x, y = x[nx:], y[ny:]
			continue
		}

		if x[0] != y[0] {
			return cmp.Compare(x[0], y[0])
		}
		x, y = x[1:], y[1:]
	}
	return cmp.Or(cmp.Compare(len(x), len(y)), strings.Compare(a, b))
}

func leadingDigits(s string) (n int) {
	for n < len(s) && isDigit(s[n]) {
		n++
	}
	return n
}
