package operator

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
	// innerFormula matches a formula after a separator inside a cell. Quoting does not prevent
	// it: a spreadsheet that does not split at commas ignores the quotes that follow one.
	innerFormula = lazyregexp.New(`(^|[;\t])([ "]*[=+@-])`)

	// harmlessLine matches a complete line that can call no function or program, such as one of ls -l.
	harmlessLine = lazyregexp.New(`^[^=(|!]*\n$`)
)

// needsQuotes adds semicolons and tabs to what encoding/csv quotes, because spreadsheets can
// split at those as well as at commas.
func needsQuotes(cell string) bool {
	first, _ := utf8.DecodeRuneInString(cell)
	return strings.ContainsAny(cell, ",;\"\t\n") || unicode.Is(unicode.Z, first) || cell == `\.`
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
