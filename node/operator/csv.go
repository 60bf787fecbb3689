package operator

// A spreadsheet evaluates a cell that starts with =, +, - or @ as a formula, which can run
// programs. Cells can hold untrusted input, so this file puts an apostrophe before those characters.
//
// Depending on its settings, a spreadsheet splits at semicolons or tabs instead of commas. It then
// ignores the double quotes around our cells, and starts a cell of its own after each semicolon,
// tab or newline inside them. Those places need an apostrophe too:
//
//	=SUM(A1)      becomes  '=SUM(A1)
//	ok;=SUM(A1)   becomes  ok;'=SUM(A1)
//	-1.5          stays, because it is a number

import (
	"bufio"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"fleet/node/lib/lazyregexp"
)

var (
	// innerFormula matches the start of a line or a separator (group 1), followed by the start of
	// a formula (group 2).
	innerFormula = lazyregexp.New(`(^|[;\t])([ "]*[=+@-])`)

	// harmlessLine matches a complete line without the characters that call a function or program.
	// This keeps output such as "-rw-r--r-- 1 root root" unchanged.
	harmlessLine = lazyregexp.New(`^[^=(|!]*\n$`)
)

// needsQuotes adds semicolons and tabs to what encoding/csv quotes, because spreadsheets can
// split at those as well as at commas.
func needsQuotes(cell string) bool {
	first, _ := utf8.DecodeRuneInString(cell)
	startsWithSpace := unicode.Is(unicode.Z, first)
	const postgresEndOfData = `\.`
	return strings.ContainsAny(cell, ",;\"\t\n") || startsWithSpace || cell == postgresEndOfData
}

// WriteCSV writes rows, with the CSVCell of each cell.
func WriteCSV(w io.Writer, rows [][]string) error {
	out := bufio.NewWriter(w)
	for _, row := range rows {
		cells := Map(row, CSVCell)
		for i, cell := range cells {
			if needsQuotes(cell) {
				cells[i] = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
			}
		}
		_, _ = out.WriteString(strings.Join(cells, ",") + "\n") // Flush returns the error
	}
	return out.Flush()
}

// CSVCell escapes untrusted text, and puts a quote before what a spreadsheet would read as
// a formula, even after spaces or a separator. Numbers and harmless inner lines are unchanged.
func CSVCell(s string) string {
	s = Escape(s)
	if _, err := strconv.ParseFloat(s, 64); err == nil {
		return s
	}

	trimmed := strings.TrimLeft(s, " \t\n")
	startsFormula := trimmed != "" && strings.ContainsAny(trimmed[:1], "=+-@")
	if startsFormula || strings.HasPrefix(s, "\t") {
		s = "'" + s
	}
	if !strings.ContainsAny(s, ";\t\n\"") { // innerFormula cannot match
		return s
	}

	var b strings.Builder
	for line := range strings.Lines(s) {
		if !harmlessLine.MatchString(line) {
			line = innerFormula.ReplaceAllString(line, "$1'$2")
		}
		b.WriteString(line)
	}
	return b.String()
}
