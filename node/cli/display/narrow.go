package display

// This file fits tables to a narrow terminal. Piped output never passes through it.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
)

// ShortIDDigits is the number of hexadecimal digits in a shortened ID.
const ShortIDDigits = 8

// columnGap is the number of spaces between columns.
const columnGap = 2

// An idColumn is a column of IDs that commands also accept in their short form.
type idColumn struct {
	valid  func(string) bool
	length int // of the short form
}

// idColumns is indexed by heading.
var idColumns = map[string]idColumn{
	"ID":         {isNodeID, len("mi-") + ShortIDDigits},
	"COMMAND":    {isCommandID, ShortIDDigits},
	"ACTIVATION": {isActivationID, ShortIDDigits},
}

// A narrowLayout makes room for an important column that is too far right to be visible.
type narrowLayout struct {
	leading  string   // the first headings of the tables to which it applies
	keep     string   // the important column
	room     int      // how much of it must be visible
	optional []string // the columns to hide for it, least useful first
}

var narrowLayouts = []narrowLayout{
	{leading: "NAME ID", keep: "LABELS", room: 40, optional: []string{"ID", "HEARD", "VERSION", "ENROLLED", "ADDRESS", "REACH"}},
	{leading: "COMMAND REQUESTED", keep: "WHAT", room: 20, optional: []string{"DONE", "BY", "REQUESTED"}},
}

// fitToWidth returns the table as a terminal shows it, and the headings of the columns that it hides.
// Rows may still be too long.
func (t *Table) fitToWidth(terminalWidth int) (_ *Table, hidden []string) {
	if len(t.Rows) == 0 || spanOf(t.columnWidths()) <= terminalWidth {
		return t, nil
	}
	narrow := &Table{Rows: operator.Map(t.Rows, slices.Clone[[]string])}

	for column, heading := range t.Rows[0] {
		if ids, ok := idColumns[heading]; ok {
			narrow.shortenIDs(column, ids)
		}
	}

	headings := strings.Join(t.Rows[0], " ")
	for _, layout := range narrowLayouts {
		if strings.HasPrefix(headings, layout.leading+" ") && slices.Contains(t.Rows[0], layout.keep) {
			return narrow, narrow.makeRoom(layout, terminalWidth)
		}
	}
	return narrow, nil
}

// shortenIDs shortens the IDs in a column, unless two of them would then look the same.
func (t *Table) shortenIDs(column int, ids idColumn) {
	var cells []*string
	fullIDs := map[string]string{} // by short form
	for _, row := range t.Rows[1:] {
		if column >= len(row) || !ids.valid(row[column]) {
			continue
		}

		id := row[column]
		if other, seen := fullIDs[id[:ids.length]]; seen && other != id {
			return
		}
		fullIDs[id[:ids.length]] = id
		cells = append(cells, &row[column])
	}

	for _, cell := range cells {
		*cell = (*cell)[:ids.length]
	}
}

// makeRoom removes optional columns until the important one is visible, and returns their headings.
func (t *Table) makeRoom(layout narrowLayout, terminalWidth int) (hidden []string) {
	for _, heading := range layout.optional {
		keep := slices.Index(t.Rows[0], layout.keep)
		needed := t.columnWidths()[:keep+1]
		needed[keep] = min(needed[keep], layout.room)
		if spanOf(needed) <= terminalWidth {
			break
		}

		if column := slices.Index(t.Rows[0], heading); column >= 0 {
			t.removeColumn(column)
			hidden = append(hidden, heading)
		}
	}
	return hidden
}

func (t *Table) removeColumn(column int) {
	for i, row := range t.Rows {
		if column < len(row) {
			t.Rows[i] = slices.Delete(row, column, column+1)
		}
	}
}

// spanOf returns the width of adjacent columns, including the gaps between them.
func spanOf(widths []int) int {
	span := columnGap * (len(widths) - 1)
	for _, width := range widths {
		span += width
	}
	return span
}

func isNodeID(cell string) bool {
	_, err := fleet.ParseNodeID(cell)
	return err == nil
}

func isCommandID(cell string) bool {
	_, err := fleet.ParseCommandID(cell)
	return err == nil
}

func isActivationID(cell string) bool {
	_, err := fleet.ParseActivationID(cell)
	return err == nil
}
