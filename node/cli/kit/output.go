package kit

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/operator"
)

// Output formats.
const (
	FormTable = "table"
	FormJSON  = "json"
	FormYAML  = "yaml"
	FormName  = "name"
)

// OutputFlag returns the --output (-o) flag.
func OutputFlag() []cli.Flag {
	return []cli.Flag{Opt.Output.Default(FormTable).Define("output `FORM`: table, json, yaml or name (default table)", "o")}
}

// Result is what a command prints: the API's struct for programs, a table for
// people (which may change), and names for xargs.
type Result struct {
	Value any
	Table func(w io.Writer)
	Names []string
}

func (e *Env) Print(c *cli.Context, r Result) error {
	switch form := Opt.Output.Get(c); form {
	case FormTable:
		r.Table(e.Out)
		return nil
	case FormName:
		for _, n := range r.Names {
			if _, err := fmt.Fprintln(e.Out, EscapeCell(n)); err != nil {
				return err
			}
		}
		return nil
	case FormJSON, FormYAML:
		text, err := EncodeResult(r.Value, form)
		if err != nil {
			return err
		}
		_, err = io.WriteString(e.Out, text)
		return err
	default:
		return unknownForm(form)
	}
}

// CheckForm rejects an unknown output format before the command does any work.
func CheckForm(c *cli.Context) error {
	forms := []string{FormTable, FormJSON, FormYAML, FormName}
	for _, flag := range c.Command.Flags {
		output, ok := flag.(*cli.StringFlag)
		if !ok || output.Name != "output" {
			continue
		}

		// A command supports these formats only if its help lists them.
		for _, form := range []string{FormCSV, FormHTML} {
			if strings.Contains(output.Usage, form) {
				forms = append(forms, form)
			}
		}
	}

	if slices.Contains(forms, Opt.Output.Get(c)) {
		return nil
	}
	return UnknownValue("--output", Opt.Output.Get(c), forms...)
}

func unknownForm(form string) error {
	return UnknownValue("--output", form, FormTable, FormJSON, FormYAML, FormName)
}

func EncodeResult(v any, form string) (string, error) {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return "", fmt.Errorf("encode: %w", err)
	}
	if form == FormJSON {
		return EscapeJSON(string(b)) + "\n", nil
	}
	return datafile.ToYAML(b)
}

// maxPadded is the maximum width to which a table column is padded. A wider cell is printed in
// full and shifts the rest of its own row.
const maxPadded = 512

// Table aligns columns; cells are escaped.
type Table struct{ Rows [][]string }

func NewTable(head ...string) *Table { return &Table{Rows: [][]string{head}} }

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

// DropEmpty removes up to n trailing columns that have no values. New columns that are rarely
// needed then leave a released table as it was.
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

// Write writes the table. On a terminal that is too narrow, it shortens IDs, then hides optional
// columns, and then truncates lines with "…", because a wrapped line looks like two rows.
func (t *Table) Write(w io.Writer) {
	terminal, ok := w.(*Results)
	if !ok || terminal.Width <= 0 {
		t.writeRows(w, math.MaxInt)
		return
	}

	narrow, hidden := t.fitted(terminal.Width)
	narrow.writeRows(w, terminal.Width)
	if len(hidden) > 0 {
		fmt.Fprintf(w, "(hidden: %s; add \"| cat\" to see all columns)\n", strings.Join(hidden, ", "))
	}
}

func (t *Table) writeRows(w io.Writer, maxWidth int) {
	width := t.columnWidths()
	out := bufio.NewWriterSize(w, 32<<10)
	defer out.Flush() //nolint:errcheck // Results keeps the error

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

// Properties writes one name and value per line.
func Properties(w io.Writer, pairs ...string) {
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

// Ago formats the time since at, to about two significant digits.
func Ago(now time.Time, at fleet.Instant) string {
	if at == 0 {
		return "never"
	}
	d := max(now.Sub(time.Unix(0, at.Nanos())), 0)
	return Short(d) + " ago"
}

func Size(n uint64) string { return operator.Size(n) }

func Count(n int, noun string) string { return operator.Count(n, noun) }

// IgnoreNotFound prints a NotFound error as a note and returns nil, which makes removals idempotent.
func (e *Env) IgnoreNotFound(err error) error {
	if fleet.KindOf(err) != fleet.NotFound {
		return err
	}
	fmt.Fprintf(e.Err, "nothing to do: %s (%s)\n", EscapeCell(err.Error()), EscapeCell(fleet.HintOf(err)))
	return nil
}

// WarningLines writes warnings and their remedies to stderr.
func (e *Env) WarningLines(warnings []fleet.Warning) {
	for _, warning := range warnings {
		fmt.Fprintf(e.Err, "%s  %s\n", e.Paint(e.ErrTTY, Yellow, "WARNING"), EscapeCell(warning.Message))
		if warning.Remedy != "" {
			fmt.Fprintf(e.Err, "         %s\n", EscapeCell(warning.Remedy))
		}
	}
}

var (
	Short     = operator.Duration
	Date      = operator.Date
	TextWidth = operator.TextWidth
	CutWidth  = operator.CutWidth
)

// Export formats other than FormJSON.
const (
	FormCSV = "csv"
	FormDir = "dir"
)

var WriteRows = operator.WriteCSV

const FormHTML = "html"

// Notes writes informational notes to stderr.
func (e *Env) Notes(all []string) {
	for _, n := range all {
		fmt.Fprintf(e.Err, "note: %s\n", EscapeCell(n))
	}
}

// Wording selects a text for stdout. Scripts depend on the released one, so only a terminal gets
// the plain one.
func (e *Env) Wording(released, plain string) string {
	if e.OutTTY {
		return plain
	}
	return released
}

// ReasonText returns the Wording of a stored reason.
func (e *Env) ReasonText(reason string) string { return e.Wording(reason, fleet.PlainReason(reason)) }

// RowsFlag is like OutputFlag, and also offers CSV.
func RowsFlag() []cli.Flag {
	return []cli.Flag{Opt.Output.Default(FormTable).Define("output `FORM`: table, csv, json, yaml or name (default table)", "o")}
}
