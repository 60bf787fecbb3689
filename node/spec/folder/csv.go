package folder

// This file imports parameters from a table, as a spreadsheet exports it:
//
//	Production settings
//	name;value;type
//	/app/mode;fast;String
//
// The header determines the separator. The CSV reader drops two things that can be part of a value:
// leading spaces, and the CR of a CRLF inside quotes. So each value is also looked up in the
// original text, by its line and column, to restore them.

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"fleet/node/lib/datafile"
)

// columns maps each parameter field to its accepted CSV column names.
var columns = map[string][]string{
	"name":        {"name", "key", "parameter", "parameter name", "path"},
	"value":       {"value", "parameter value"},
	"type":        {"type"},
	"description": {"description", "comment"},
	"pattern":     {"pattern", "allowedpattern", "allowed pattern"},
}

// titleRows is the number of leading rows that are searched for the header.
const titleRows = 20

// These limits bound memory use: the CSV reader allocates about 60 bytes per cell, even for an
// empty one.
const maxHeader, maxSeparators = 64 << 10, 2_000_000

// header is the row of a table that names its columns.
type header struct {
	at    map[string]int // index of each known column
	width int
	line  int
	comma rune
	rest  []byte // the rows after the header

	spaced   bool     // a space follows every separator
	repeated []string // known columns that occur more than once
}

// csvHeader finds the header; nil if there is none.
func csvHeader(text []byte) *header {
	for line := 1; line <= titleRows && len(text) > 0; line++ {
		var head []byte
		head, text, _ = bytes.Cut(text, []byte("\n"))
		if len(head) > maxHeader {
			return nil
		}

		for _, comma := range ";\t|," {
			if h := parseHeader(head, comma); h != nil {
				h.line = line
				h.rest = text
				return h
			}
		}
	}
	return nil
}

// parseHeader splits a line at comma. It returns nil unless there are columns for the name and the value.
func parseHeader(line []byte, comma rune) *header {
	r := csv.NewReader(bytes.NewReader(line))
	r.Comma = comma
	row, err := r.Read()
	if err != nil {
		return nil
	}

	h := &header{at: map[string]int{}, width: len(row), comma: comma}
	for i, cell := range row {
		for column, names := range columns {
			if !slices.Contains(names, strings.ToLower(strings.TrimSpace(cell))) {
				continue
			}
			if _, seen := h.at[column]; seen && !slices.Contains(h.repeated, column) {
				h.repeated = append(h.repeated, column)
			}
			h.at[column] = i
		}
	}

	_, hasName := h.at["name"]
	_, hasValue := h.at["value"]
	if !hasName || !hasValue {
		return nil
	}

	lacksSpace := func(cell string) bool { return cell != "" && cell == strings.TrimLeft(cell, " \t") }
	h.spaced = !slices.ContainsFunc(row[1:], lacksSpace)
	return h
}

func looksLikeTable(text []byte) bool { return csvHeader(text) != nil }

// importCSV imports a table that has at least the columns "name" and "value". It ignores empty rows
// and title rows above the header. exact is the same content as text, with its original line
// endings.
func (im *Import) importCSV(source string, text, exact []byte) error {
	h := csvHeader(text)
	if h == nil {
		return errors.New("no header row with the columns name and value")
	}
	if bytes.Count(h.rest, []byte{byte(h.comma)}) > maxSeparators {
		return fmt.Errorf("more than %d separators: split the file", maxSeparators)
	}
	for _, column := range h.repeated {
		im.warn("rename or remove the other columns",
			"%s: line %d: several columns give the %s; the last, column %d, is used", source, h.line, column, h.at[column]+1)
	}

	// The CSV reader starts below the header, and calls that line 1. Number the original lines alike.
	const headerLine = 0
	titleLines := h.line - 1
	lines := &lineCursor{rest: exact, number: headerLine - titleLines}
	lines.crlf = bytes.HasSuffix(lines.line(headerLine), []byte("\r"))

	r := csv.NewReader(bytes.NewReader(h.rest))
	r.Comma = h.comma
	r.FieldsPerRecord = -1                           // rows can differ in length
	r.TrimLeadingSpace = h.comma != '\t' || h.spaced // trimming would swallow the empty cells of a TSV file

	for rows := 0; ; rows++ {
		row, err := r.Read()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			var p *csv.ParseError
			if errors.As(err, &p) {
				return fmt.Errorf("line %d: %w", p.Line+h.line, p.Err)
			}
			return err
		}
		if rows == maxEntries {
			return fmt.Errorf("more than %d rows", maxEntries)
		}
		im.importCSVRow(source, h, r, lines, row)
	}
}

// rowValue converts the row that r has just returned to a map of its nonempty cells, by column name.
func (im *Import) rowValue(source string, h *header, r *csv.Reader, lines *lineCursor, row []string) *value {
	line, _ := r.FieldPos(0)
	v := &value{Kind: datafile.Map, Position: datafile.Position{Line: int32(line + h.line)}}
	for column, i := range h.at {
		if i >= len(row) || strings.TrimSpace(row[i]) == "" {
			continue
		}
		text, warning := strings.TrimSpace(row[i]), ""
		if column == "value" {
			text, warning = h.restore(r, lines, row[i])
		}
		if warning != "" {
			im.warn(`check the value; double quotes keep its spaces, and "fleet param put --raw" keeps every byte`,
				"%s: %s%s", source, linePrefix(v), warning)
		}
		v.Pairs = append(v.Pairs, datafile.Pair{Key: column, Value: &value{Kind: datafile.String, Text: text}})
	}
	return v
}

// importCSVRow imports the row that r has just returned.
func (im *Import) importCSVRow(source string, h *header, r *csv.Reader, lines *lineCursor, row []string) {
	v := im.rowValue(source, h, r, lines, row)
	name, typ := get(v, "name"), get(v, "type")
	hasExtraCells := len(row) > h.width && strings.TrimSpace(strings.Join(row[h.width:], "")) != ""

	switch {
	case len(v.Pairs) == 0: // an empty row
	case name == nil:
		im.skip(nextFixInput, "%s: %sthe row has no name", source, linePrefix(v))
	case hasExtraCells:
		im.skip("put double quotes around values that contain the separator, and import again",
			"%s: %s%.100s: the row has more cells than the header", source, linePrefix(v), textOf(name))
	default:
		// importParameter reads the syntax of a parameter file, which has neither a name key nor SecureString.
		secret := typ != nil && strings.EqualFold(textOf(typ), secureString)
		v.Pairs = slices.DeleteFunc(v.Pairs, func(p datafile.Pair) bool {
			marksSecret := p.Key == "type" && secret
			return p.Key == "name" || marksSecret
		})
		im.importParameter(source, textOf(name), v, secret)
	}
}

// lineCursor looks up lines by number. It only moves forward.
type lineCursor struct {
	rest   []byte
	number int  // line number of the first line in rest
	crlf   bool // the header ends in CRLF
}

// line returns a line without its LF.
func (c *lineCursor) line(number int) []byte {
	for ; c.number < number; c.number++ {
		_, c.rest, _ = bytes.Cut(c.rest, []byte("\n"))
	}
	line, _, _ := bytes.Cut(c.rest, []byte("\n"))
	return line
}

// restore adds back what the CSV reader drops from the current row's value: leading spaces and
// the CR of a CRLF. warning is set if the result may not be what the author intended.
func (h *header) restore(r *csv.Reader, lines *lineCursor, cell string) (text, warning string) {
	number, column := r.FieldPos(h.at["value"])
	line := lines.line(number)
	start := min(column-1, len(line)) // columns count from 1
	if bytes.HasPrefix(line[start:], []byte(`"`)) {
		return restoreLineEndings(lines, number, cell)
	}
	return h.restoreLeadingSpace(line[:start], cell)
}

// restoreLeadingSpace handles a cell without quotes. before is the part of its line that precedes it.
func (h *header) restoreLeadingSpace(before []byte, cell string) (text, warning string) {
	trimmed := bytes.TrimRightFunc(before, unicode.IsSpace)
	space := before[len(trimmed):]
	partOfSeparator := h.spaced || h.comma == '\t'
	if partOfSeparator || len(space) == 0 {
		return cell, ""
	}
	return string(space) + cell, "the value starts with a space or tab, which was kept"
}

// restoreLineEndings handles a quoted cell that starts on the line with the given number. A CRLF in
// it counts as part of the value only if the file otherwise ends its lines with LF.
func restoreLineEndings(lines *lineCursor, number int, cell string) (text, warning string) {
	var b strings.Builder
	for part := range strings.Lines(cell) {
		if body, ok := strings.CutSuffix(part, "\n"); ok && bytes.HasSuffix(lines.line(number), []byte("\r")) {
			part = body + "\r\n"
		}
		b.WriteString(part)
		number++
	}

	hadCRLF := b.Len() > len(cell)
	if hadCRLF && lines.crlf {
		return cell, "CRLF in the value was read as LF, because the file ends its lines with CRLF"
	}
	return b.String(), ""
}
