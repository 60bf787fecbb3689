package display

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
)

// maxPadded is the maximum width to which a table column is padded. A wider cell is printed in
// full and shifts the rest of its own row.
const maxPadded = 512

// Table aligns columns; cells are escaped.
type Table struct{ Rows [][]string }

// NewTable returns a table with the given headings.
func NewTable(head ...string) *Table { return &Table{Rows: [][]string{head}} }

// Add appends a row. An empty cell is shown as "-".
func (t *Table) Add(cells ...string) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = EscapeCell(cell)
		if row[i] == "" {
			row[i] = "-"
		}
	}
	t.Rows = append(t.Rows, row)
}

// DropEmpty removes up to n trailing columns that have no values. Columns that are rarely
// needed then take no room.
func (t *Table) DropEmpty(n int) *Table {
	endsWithValue := func(row []string) bool { return row[len(row)-1] != "-" }
	for range n {
		if slices.ContainsFunc(t.Rows[1:], endsWithValue) {
			break
		}
		t.Rows = operator.Map(t.Rows, func(row []string) []string { return row[:len(row)-1] })
	}
	return t
}

// PersonCell returns the person behind a row, unless the row already names them.
func PersonCell[Name ~string](person, by Name) string {
	if person == by {
		return ""
	}
	return string(person)
}

func (t *Table) columnWidths() (width []int) {
	for _, row := range t.Rows {
		for i, cell := range row {
			if i == len(width) {
				width = append(width, 0)
			}
			if n := TextWidth(cell); n <= maxPadded {
				width[i] = max(width[i], n)
			}
		}
	}
	return width
}

// Terminal is a writer that knows its width. Columns returns 0 if there is no limit.
type Terminal interface{ Columns() int }

// Write writes the table. On a terminal that is too narrow, it shortens IDs, then hides optional
// columns, and then truncates lines with "…", because a wrapped line looks like two rows.
func (t *Table) Write(w io.Writer) {
	terminal, ok := w.(Terminal)
	if !ok || terminal.Columns() <= 0 {
		t.writeRows(w, math.MaxInt)
		return
	}

	narrow, hidden := t.fitToWidth(terminal.Columns())
	narrow.writeRows(w, terminal.Columns())
	if len(hidden) > 0 {
		fmt.Fprintf(w, "(hidden: %s; add \"| cat\" to see all columns)\n", strings.Join(hidden, ", "))
	}
}

func (t *Table) writeRows(w io.Writer, maxWidth int) {
	width := t.columnWidths()
	out := bufio.NewWriterSize(w, 32<<10)
	defer out.Flush() //nolint:errcheck // cmdenv.Results keeps the error

	var b bytes.Buffer
	for _, row := range t.Rows {
		b.Reset()
		for i, cell := range row {
			b.WriteString(cell)
			if i < len(row)-1 {
				padding := max(0, width[i]-TextWidth(cell))
				b.WriteString(strings.Repeat(" ", padding+columnGap))
			}
		}
		fmt.Fprintln(out, CutWidth(b.String(), maxWidth))
	}
}

// WriteProperties writes one name and value per line.
func WriteProperties(w io.Writer, pairs ...string) {
	width := 0
	for i := 0; i < len(pairs); i += 2 {
		width = max(width, len(pairs[i]))
	}

	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			fmt.Fprintf(w, "%-*s  %s\n", width, pairs[i], EscapeCell(pairs[i+1]))
		}
	}
}

// WriteTables writes the tables that have rows, each after an empty line.
func WriteTables(w io.Writer, tables ...*Table) {
	for _, t := range tables {
		if len(t.Rows) > 1 {
			fmt.Fprintln(w)
			t.Write(w)
		}
	}
}

// WriteHosts writes a table of hosts and their labels.
func WriteHosts(w io.Writer, nodes []fleet.NodeView) {
	t := NewTable("NAME", "ID", "LABELS")
	for _, n := range nodes {
		t.Add(n.Name, string(n.InstanceId), LabelText(n.Labels))
	}
	t.Write(w)
}
