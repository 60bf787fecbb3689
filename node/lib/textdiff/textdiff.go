// Package textdiff compares texts line by line.
package textdiff

import (
	"fmt"
	"slices"
	"strings"
)

// diffContext is the number of context lines around a change.
const diffContext = 3

// maxEdits bounds the time and memory of a diff, which grow quadratically. Texts that differ
// in more lines are shown as fully replaced.
const maxEdits = 1000

// Unified returns a line diff in the format of diff -u, without the file header. It is
// empty for equal texts. The caller must escape the lines before printing them.
func Unified(old, new string) []string {
	a, b := splitLines(old), splitLines(new)
	ops := editScript(a, b)
	var out []string
	for i := 0; i < len(ops); {
		if ops[i].kind == ' ' {
			i++
			continue
		}
		begin := max(0, i-diffContext)
		end := hunkEnd(ops, i)
		out = append(out, formatHunk(ops[begin:end])...)
		i = end
	}
	return out
}

// hunkEnd returns the end of the hunk whose first change is ops[first], including its context.
// A hunk ends at the next run of more than 2*diffContext equal lines.
func hunkEnd(ops []editOp, first int) int {
	end := first
	equal := 0
	for i := first; i < len(ops) && equal <= 2*diffContext; i++ {
		if ops[i].kind == ' ' {
			equal++
		} else {
			equal = 0
			end = i + 1
		}
	}
	return min(len(ops), end+diffContext)
}

// formatHunk returns a hunk's header and lines.
func formatHunk(hunk []editOp) []string {
	var lines []string
	var oldLines, newLines int
	for _, op := range hunk {
		if op.kind != '+' {
			oldLines++
		}
		if op.kind != '-' {
			newLines++
		}
		lines = append(lines, string(op.kind)+op.line)
	}

	header := fmt.Sprintf("@@ -%s +%s @@", lineSpan(hunk[0].a, oldLines), lineSpan(hunk[0].b, newLines))
	return append([]string{header}, lines...)
}

// lineSpan formats the range of n lines that follow line number before. As in diff -u, a count of 1
// is omitted, and an empty range names the preceding line.
func lineSpan(before, n int) string {
	switch n {
	case 0:
		return fmt.Sprintf("%d,0", before)
	case 1:
		return fmt.Sprint(before + 1)
	}
	return fmt.Sprintf("%d,%d", before+1, n)
}

const noNewline = "\n\\ No newline at end of file"

// splitLines splits s into lines. A last line without a newline gets a marker, so that it
// differs from one with a newline.
func splitLines(s string) []string {
	if s == "" {
		return nil
	}
	lines := strings.Split(s, "\n")
	last := len(lines) - 1
	if lines[last] == "" {
		return lines[:last]
	}
	lines[last] += noNewline
	return lines
}

// editOp is one line of an edit script: kept, deleted or inserted. a and b count the preceding
// lines in the old and new text.
type editOp struct {
	kind byte // ' ', '-' or '+'
	line string
	a, b int
}

// editScript returns a shortest edit script (Myers). If that is too long, it replaces
// everything between the common prefix and suffix.
func editScript(a, b []string) []editOp {
	head := 0
	for head < len(a) && head < len(b) && a[head] == b[head] {
		head++
	}
	tail := 0
	for tail < len(a)-head && tail < len(b)-head && a[len(a)-1-tail] == b[len(b)-1-tail] {
		tail++
	}

	middleA, middleB := a[head:len(a)-tail], b[head:len(b)-tail]
	middle, ok := myers(middleA, middleB)
	if !ok {
		middle = strings.Repeat("-", len(middleA)) + strings.Repeat("+", len(middleB))
	}
	kinds := strings.Repeat(" ", head) + middle + strings.Repeat(" ", tail)
	return attachLines(kinds, a, b)
}

// attachLines turns the kinds of a script's operations, one byte each, into the operations.
func attachLines(kinds string, a, b []string) (ops []editOp) {
	x, y := 0, 0
	for _, kind := range []byte(kinds) {
		op := editOp{kind: kind, a: x, b: y}
		switch kind {
		case '-':
			op.line = a[x]
			x++
		case '+':
			op.line = b[y]
			y++
		default:
			op.line = a[x]
			x++
			y++
		}
		ops = append(ops, op)
	}
	return ops
}

// myers finds a shortest edit script of at most maxEdits edits. kinds has one editOp.kind per line.
//
// It follows Myers, "An O(ND) Difference Algorithm and Its Variations" (1986). A script is a path
// through a grid, from (0, 0) to (len(a), len(b)). Deleting a[x] increases x, inserting b[y] increases
// y, and keeping an equal line increases both for free. Each edit therefore moves to a neighboring
// diagonal k = x - y, and d edits can end only on the diagonals -d, -d+2, ..., d.
//
// Step d finds how far d edits can get on each of those diagonals, by extending the better of its two
// neighbors from the previous step. The first path to reach the end is a shortest one.
func myers(a, b []string) (kinds string, ok bool) {
	most := min(maxEdits, len(a)+len(b))

	furthest := make([]int, 2*most+3) // the largest x reached on each diagonal
	zero := most + 1                  // the index of diagonal 0; each end has a spare diagonal

	var trace [][]int // trace[d] has the diagonals -d to d of furthest, before step d
	for d := 0; d <= most; d++ {
		trace = append(trace, slices.Clone(furthest[zero-d:zero+d+1]))
		for k := -d; k <= d; k += 2 {
			below, above := furthest[zero+k-1], furthest[zero+k+1]
			x := below + 1 // by a deletion
			if byInsertion(d, k, below, above) {
				x = above
			}

			// Equal lines cost no edit.
			y := x - k
			for x < len(a) && y < len(b) && a[x] == b[y] {
				x++
				y++
			}
			furthest[zero+k] = x
			if x >= len(a) && y >= len(b) {
				return backtrack(trace, len(a), len(b)), true
			}
		}
	}
	return "", false
}

// byInsertion reports whether step d reaches diagonal k by an insertion from k+1, rather than by a
// deletion from k-1. below and above are the furthest x on diagonals k-1 and k+1.
func byInsertion(d, k, below, above int) bool {
	if k == -d {
		return true
	}
	return k != d && below < above
}

// backtrack reconstructs the edit script from the furthest-reaching points in trace, starting
// at the end.
func backtrack(trace [][]int, x, y int) string {
	var kinds []byte
	for d := len(trace) - 1; d > 0; d-- {
		furthest := func(k int) int { // on diagonal k, before step d
			if k < -d || k > d {
				return -1 // byInsertion ignores the outer neighbor of an outermost diagonal
			}
			return trace[d][k+d]
		}
		k := x - y
		previous := k - 1
		if byInsertion(d, k, furthest(k-1), furthest(k+1)) {
			previous = k + 1
		}

		// Go back over the equal lines, and then over the edit, to where step d started.
		startX := furthest(previous)
		startY := startX - previous
		for x > startX && y > startY {
			kinds = append(kinds, ' ')
			x, y = x-1, y-1
		}
		if x == startX {
			kinds = append(kinds, '+')
		} else {
			kinds = append(kinds, '-')
		}
		x, y = startX, startY
	}

	// Step 0 made no edit, so the remaining lines are equal.
	for ; x > 0; x-- {
		kinds = append(kinds, ' ')
	}
	slices.Reverse(kinds)
	return string(kinds)
}
