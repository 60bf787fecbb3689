package inventorydb

// This file stores a host's inventory rows, such as its packages, with their history.
//
// Many hosts have the same row, so its values (called shared) are stored once, in the table row_TYPE.
// A link in the table has_TYPE records that a host had the row from one day until another. Timestamps,
// such as the time of installation, differ by host, so they are in the link (and are called own).

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/spec/inventoryspec"
)

// rowRef is an entry of a has_ table, which links a host to a shared row.
type rowRef struct {
	row   int64
	since day
	ended bool
}

// replace replaces the host's rows of one type with those in c. It keeps the history: a new row is
// linked to the host from today, and the link to a row that is no longer reported ends today.
func (in intake) replace(typ string, c inventoryspec.Content) error {
	host := in.hostID
	today := dayOf(in.now)
	t := in.tables[typ]
	if t == nil {
		return nil // a type from a newer release, or beyond maxCustom
	}

	had, err := in.rowsOf(t, host, today)
	if err != nil {
		return err
	}

	// These are sets of row IDs. The undo log gets the difference between before and after.
	before := map[int64]bool{}
	after := map[int64]bool{}
	inserted := map[int64]bool{} // the rows that get a new link below
	for _, link := range had {
		before[link.row] = before[link.row] || !link.ended
	}

	for _, r := range c.Rows {
		shared, own := t.split(c.Attributes, r)
		id, err := in.findOrInsertRow(t, shared)
		if err != nil {
			return err
		}
		after[id] = true

		key := rowKey(id, own)
		link, linked := had[key]
		delete(had, key)
		switch {
		case link.ended: // removed and added again today: undo the removal
			err = in.reopenLink(t, link)
		case !linked:
			inserted[id] = true
			err = in.addLink(t, id, own, today)
		}
		if err != nil {
			return err
		}
	}

	// The remaining rows are no longer reported.
	for _, link := range had {
		replacedAbove := link.since == today && inserted[link.row] // only its times changed
		if link.ended || replacedAbove {
			continue
		}
		if err := in.endLink(t, link, today); err != nil {
			return err
		}
	}
	return in.recordUndo(t, before, after)
}

// addLink records that the host has a row from today, with these values for the timestamp columns.
func (in intake) addLink(t *table, row int64, timestamps []any, today day) error {
	sql := fmt.Sprintf(`INSERT OR REPLACE INTO "has_%s"("host id", "row id", "from day"%s) VALUES(?, ?, ?%s)`,
		t.Table, formatColumns(t.own), placeholders(len(timestamps)))
	values := append([]any{in.hostID, row, today}, timestamps...)
	return in.db.run(sql, nil, values...)
}

// reopenLink makes a link that has ended current again.
func (in intake) reopenLink(t *table, link rowRef) error {
	sql := fmt.Sprintf(`UPDATE "has_%s" SET "end day" = NULL WHERE "host id" = ? AND "row id" = ? AND "from day" = ?`, t.Table)
	return in.db.run(sql, nil, in.hostID, link.row, link.since)
}

// endLink records that the host no longer has a row. One that was added today leaves no history,
// unless AssociationFailures needs it. Its link then ends on its first day, so no query of a day sees it.
func (in intake) endLink(t *table, link rowRef, today day) error {
	if link.since == today {
		sql := fmt.Sprintf(`DELETE FROM "has_%s" WHERE "host id" = ?1 AND "row id" = ?2 AND "from day" = ?3`, t.Table)
		if t.Table == AssociationTable {
			sql += ` AND (SELECT Status FROM row_association WHERE "row id" = ?2) IS NOT 'Failed'`
		}
		if err := in.db.run(sql, nil, in.hostID, link.row, link.since); err != nil {
			return err
		}
	}

	sql := fmt.Sprintf(`UPDATE "has_%s" SET "end day" = ?4 WHERE "host id" = ?1 AND "row id" = ?2 AND "from day" = ?3`, t.Table)
	return in.db.run(sql, nil, in.hostID, link.row, link.since, today)
}

// rowsOf returns a host's current rows, and those that were removed today, by rowKey.
func (x *index) rowsOf(t *table, host int64, today day) (map[string]rowRef, error) {
	rows := map[string]rowRef{}
	own := make([]any, len(t.own))
	sql := fmt.Sprintf(`SELECT "row id", "from day", "end day"%s FROM "has_%s" WHERE "host id" = ? AND ("end day" IS NULL OR "end day" = ?)`,
		formatColumns(t.own), t.Table)
	const firstOwn = 3 // the column of the first timestamp
	err := x.db.run(sql, func(s *sqlite3.Stmt) error {
		for i := range own {
			own[i] = nil
			if s.ColumnType(firstOwn+i) == sqlite3.INTEGER {
				own[i] = s.ColumnInt64(firstOwn + i)
			}
		}
		h := rowRef{row: s.ColumnInt64(0), since: day(s.ColumnInt64(1)), ended: s.ColumnType(2) != sqlite3.NULL}
		rows[rowKey(h.row, own)] = h
		return nil
	}, host, today)
	return rows, err
}

// formatColumns formats columns as `, "A", "B"`.
func formatColumns(columns []string) string {
	var b strings.Builder
	for _, c := range columns {
		b.WriteString(", " + sqlite3.QuoteIdentifier(c))
	}
	return b.String()
}

func placeholders(n int) string { return strings.Repeat(", ?", n) }

// rowKey identifies a reported row by the ID of its shared values, and its timestamps.
func rowKey(id int64, own []any) string {
	b := strconv.AppendInt(nil, id, 10)
	for _, v := range own {
		b = fmt.Appendf(b, " %v", v)
	}
	return string(b)
}

// split separates a row into shared values and timestamps, both in column order. Unknown
// attributes are dropped.
func (t *table) split(attributes, row []string) (shared, own []any) {
	shared, own = make([]any, len(t.shared)), make([]any, len(t.own))
	for i, a := range attributes {
		c, ok := t.columns[strings.ToLower(a)]
		if !ok || row[i] == "" {
			continue
		}
		if c.kind != inventoryspec.Moment {
			shared[c.at] = row[i]
		} else if at, err := time.Parse(time.RFC3339, row[i]); err == nil {
			own[c.at] = at.Unix()
		}
	}
	return shared, own
}

// hashRow identifies a shared row by the position, length and text of each value. NULLs are left
// out, so the hash stays the same when a custom type gains a column.
func hashRow(values []any) []byte {
	h := sha256.New()
	for i, v := range values {
		if text, ok := v.(string); ok {
			var head [8]byte
			binary.BigEndian.PutUint32(head[:], uint32(i))
			binary.BigEndian.PutUint32(head[4:], uint32(len(text)))
			h.Write(head[:])
			h.Write([]byte(text))
		}
	}
	return h.Sum(nil)[:16]
}

// findOrInsertRow returns the ID of a shared row, and inserts the row if necessary.
func (x *index) findOrInsertRow(t *table, values []any) (id int64, err error) {
	hash := hashRow(values)
	take := func(s *sqlite3.Stmt) error {
		id = s.ColumnInt64(0)
		return nil
	}
	find := fmt.Sprintf(`SELECT "row id" FROM "row_%s" WHERE "row hash" = ?`, t.Table)
	if err := x.db.run(find, take, hash); err != nil {
		return id, err
	}
	if id != 0 {
		return id, nil
	}

	insert := fmt.Sprintf(`INSERT INTO "row_%s"("row hash"%s) VALUES(?%s) RETURNING "row id"`, t.Table, formatColumns(t.shared), placeholders(len(values)))
	err = x.db.run(insert, take, append([]any{hash}, values...)...)
	return id, err
}
