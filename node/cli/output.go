package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/operator"
)

// Forms of output.
const (
	formTable = "table"
	formJSON  = "json"
	formYAML  = "yaml"
	formName  = "name"
)

// outputFlag is -o.
func outputFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: formTable,
		Usage: "output `FORM`: table, json, yaml or name (default table)"}}
}

// result is what a command prints: the API's struct for programs, a table for
// people (which may change), and names for xargs.
type result struct {
	value any
	table func(w io.Writer)
	names []string
}

func (e *env) print(c *cli.Context, r result) error {
	switch form := c.String("output"); form {
	case formTable:
		r.table(e.out)
		return nil
	case formName:
		for _, n := range r.names {
			if _, err := fmt.Fprintln(e.out, escapeCell(n)); err != nil {
				return err
			}
		}
		return nil
	case formJSON, formYAML:
		text, err := encodeResult(r.value, form)
		if err != nil {
			return err
		}
		_, err = io.WriteString(e.out, text)
		return err
	default:
		return unknownForm(form)
	}
}

// checkForm refuses an unknown form before anything is done.
func checkForm(c *cli.Context) error {
	forms := []string{formTable, formJSON, formYAML, formName}
	for _, f := range c.Command.Flags {
		if f, ok := f.(*cli.StringFlag); ok && f.Name == "output" {
			forms = append(forms, slices.DeleteFunc([]string{formCSV, formHTML}, func(form string) bool { return !strings.Contains(f.Usage, form) })...)
		}
	}
	if slices.Contains(forms, c.String("output")) {
		return nil
	}
	return unknownValue("--output", c.String("output"), forms...)
}

func unknownForm(form string) error {
	return unknownValue("--output", form, formTable, formJSON, formYAML, formName)
}

func encodeResult(v any, form string) (string, error) {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return "", fmt.Errorf("encode: %w", err)
	}
	if form == formJSON {
		return escapeJSON(string(b)) + "\n", nil
	}
	return datafile.ToYAML(b)
}

// maxPadded is the widest cell that its column is aligned to. A wider one is printed in
// full and shifts the rest of its own row.
const maxPadded = 512

// table aligns columns; cells are escaped.
type table struct{ rows [][]string }

func newTable(head ...string) *table { return &table{rows: [][]string{head}} }

func (t *table) add(cells ...string) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = escapeCell(cell)
		if row[i] == "" {
			row[i] = "-"
		}
	}
	t.rows = append(t.rows, row)
}

// write writes the table. On a terminal a line that is too long is cut and ends
// with "…": a line that goes on in the next is read as two.
func (t *table) write(w io.Writer) {
	var width []int
	for _, row := range t.rows {
		for i, cell := range row {
			if i == len(width) {
				width = append(width, 0)
			}
			if n := textWidth(cell); n <= maxPadded {
				width[i] = max(width[i], n)
			}
		}
	}
	for _, row := range t.rows {
		var b strings.Builder
		for i, cell := range row {
			b.WriteString(cell)
			if i < len(row)-1 {
				b.WriteString(strings.Repeat(" ", max(0, width[i]-textWidth(cell))+2))
			}
		}
		line := b.String()
		if r, ok := w.(*results); ok && r.width > 0 {
			line = cutWidth(line, r.width)
		}
		fmt.Fprintln(w, line)
	}
}

// properties writes names and values, one pair a line.
func properties(w io.Writer, pairs ...string) {
	width := 0
	for i := 0; i < len(pairs); i += 2 {
		width = max(width, len(pairs[i]))
	}
	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			fmt.Fprintf(w, "%-*s  %s\n", width, pairs[i], escapeCell(pairs[i+1]))
		}
	}
}

// ago says how long ago something was, to two digits or so.
func ago(now time.Time, at fleet.Instant) string {
	if at == 0 {
		return "never"
	}
	d := max(now.Sub(time.Unix(0, at.Nanos())), 0)
	return short(d) + " ago"
}

func size(n uint64) string { return operator.Size(n) }

func count(n int, noun string) string { return operator.Count(n, noun) }

// removedBefore turns the error that there is no such thing into a word about it, for who
// removes it: what is typed twice has the effect of once.
func (e *env) removedBefore(err error) error {
	if fleet.KindOf(err) != fleet.NotFound {
		return err
	}
	fmt.Fprintf(e.err, "nothing to do: %s (%s)\n", escapeCell(err.Error()), escapeCell(fleet.HintOf(err)))
	return nil
}

// warningLines writes what is wrong and what to do, beside the result.
func (e *env) warningLines(warnings []fleet.Warning) {
	for _, warning := range warnings {
		fmt.Fprintf(e.err, "%s  %s\n", e.paint(e.errTTY, yellow, "WARNING"), escapeCell(warning.Message))
		if warning.Remedy != "" {
			fmt.Fprintf(e.err, "         %s\n", escapeCell(warning.Remedy))
		}
	}
}

var (
	short, date         = operator.Duration, operator.Date
	textWidth, cutWidth = operator.TextWidth, operator.CutWidth
)
