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
	width int            // number of cells, including unknown columns
	line  int            // line number in the file, from 1
	comma rune           // the separator
	rest  []byte         // the rows after the header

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
		column := columnNamed(cell)
		if column == "" {
			continue
		}
		if _, seen := h.at[column]; seen && !slices.Contains(h.repeated, column) {
			h.repeated = append(h.repeated, column)
		}
		h.at[column] = i
	}

	_, hasName := h.at["name"]
	_, hasValue := h.at["value"]
	if !hasName || !hasValue {
		return nil
	}

	// If the header is written as "name, value", the space belongs to the separator in the rows too.
	lacksSpace := func(cell string) bool { return cell != "" && cell == strings.TrimLeft(cell, " \t") }
	h.spaced = !slices.ContainsFunc(row[1:], lacksSpace)
	return h
}

// columnNamed returns the key in columns that a header cell names, or "".
func columnNamed(cell string) string {
	name := strings.ToLower(strings.TrimSpace(cell))
	for column, names := range columns {
		if slices.Contains(names, name) {
			return column
		}
	}
	return ""
}

func looksLikeTable(text []byte) bool { return csvHeader(text) != nil }

// csvTable reads the rows below a header.
type csvTable struct {
	source   string // the file's name, for messages
	header   *header
	reader   *csv.Reader
	original *lineCursor // the unparsed text, with the same line numbers as reader
}

// newCSVTable prepares to read the rows below h. exact is the whole file, with its original line endings.
func newCSVTable(source string, h *header, exact []byte) *csvTable {
	reader := csv.NewReader(bytes.NewReader(h.rest))
	reader.Comma = h.comma
	reader.FieldsPerRecord = -1                           // rows can differ in length
	reader.TrimLeadingSpace = h.comma != '\t' || h.spaced // trimming would swallow the empty cells of a TSV file

	// The CSV reader starts below the header, and calls that line 1. In the same numbering, the
	// header is line 0, and the title lines above it are negative.
	const headerLine = 0
	titleLines := h.line - 1
	original := &lineCursor{rest: exact, number: headerLine - titleLines}
	original.crlf = bytes.HasSuffix(original.line(headerLine), []byte("\r"))

	return &csvTable{source: source, header: h, reader: reader, original: original}
}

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

	table := newCSVTable(source, h, exact)
	for rows := 0; ; rows++ {
		row, err := table.reader.Read()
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
		im.importCSVRow(table, row)
	}
}

// rowValue converts the row that was just read to a map of its nonempty cells, by column name.
func (im *Import) rowValue(table *csvTable, row []string) *value {
	linesBelowHeader, _ := table.reader.FieldPos(0)
	position := datafile.Position{Line: int32(table.header.line + linesBelowHeader)}
	v := &value{Kind: datafile.Map, Position: position}

	for column, i := range table.header.at {
		if i >= len(row) || strings.TrimSpace(row[i]) == "" {
			continue
		}

		// White space is significant only in the parameter's value.
		cell := &value{Kind: datafile.String, Text: strings.TrimSpace(row[i])}
		if column == "value" {
			text, warning := table.restoreValue(row[i])
			if warning != "" {
				im.warn(`check the value; double quotes keep its spaces, and "fleet param put --raw" keeps every byte`,
					"%s: %s%s", table.source, linePrefix(v), warning)
			}
			cell.Text = text
		}
		v.Pairs = append(v.Pairs, datafile.Pair{Key: column, Value: cell})
	}
	return v
}

// importCSVRow imports the row that was just read.
func (im *Import) importCSVRow(table *csvTable, row []string) {
	v := im.rowValue(table, row)
	if len(v.Pairs) == 0 { // an empty row
		return
	}

	name := get(v, "name")
	if name == nil {
		im.skip(nextFixInput, "%s: %sthe row has no name", table.source, linePrefix(v))
		return
	}

	extraCells := row[min(table.header.width, len(row)):]
	if strings.TrimSpace(strings.Join(extraCells, "")) != "" {
		im.skip("put double quotes around values that contain the separator, and import again",
			"%s: %s%.100s: the row has more cells than the header", table.source, linePrefix(v), textOf(name))
		return
	}

	// importParameter reads the syntax of a parameter file, which has neither a name key nor the
	// type SecureString. Remove those from the map, and pass them as arguments.
	typ := textOf(get(v, "type"))
	secret := strings.EqualFold(typ, secureString)
	v.Pairs = slices.DeleteFunc(v.Pairs, func(p datafile.Pair) bool {
		marksSecret := p.Key == "type" && secret
		return p.Key == "name" || marksSecret
	})
	im.importParameter(table.source, textOf(name), v, secret)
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

// restoreValue adds back what the CSV reader drops from the current row's value: leading spaces and
// the CR of a CRLF. warning is set if the result may not be what the author intended.
func (t *csvTable) restoreValue(cell string) (text, warning string) {
	number, column := t.reader.FieldPos(t.header.at["value"])
	line := t.original.line(number)
	start := min(column-1, len(line)) // columns count from 1
	if bytes.HasPrefix(line[start:], []byte(`"`)) {
		return restoreLineEndings(t.original, number, cell)
	}
	return t.header.restoreLeadingSpace(line[:start], cell)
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
