package inventorydb

import (
	"context"
	"errors"
	"fmt"

	"github.com/ncruces/go-sqlite3"
)

// database is a connection with the statements that it has prepared.
type database struct {
	*sqlite3.Conn
	prepared map[string]*sqlite3.Stmt
}

// Flags for opening a database.
const (
	toWrite  = "?mode=rw&" + writing
	toCreate = "?mode=rwc&" + writing
	toRead   = "?mode=ro&_pragma=busy_timeout(10000)&_pragma=temp_store(memory)"
	writing  = "_pragma=trusted_schema(off)&_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_pragma=synchronous(normal)"
)

func openDatabase(ctx context.Context, name, how string) (*database, error) {
	c, err := sqlite3.OpenContext(ctx, "file:"+escapePath(name)+how)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	err = c.CreateCollation("VERSION", func(a, b []byte) int { return compareVersions(string(a), string(b)) })
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return &database{c, map[string]*sqlite3.Stmt{}}, nil
}

func (d *database) close() error {
	var all []error
	for _, s := range d.prepared {
		all = append(all, s.Close())
	}
	return errors.Join(append(all, d.Close())...)
}

// run executes a statement, and calls row for each result row.
func (d *database) run(sql string, row func(*sqlite3.Stmt) error, args ...any) error {
	s := d.prepared[sql]
	if s == nil {
		var err error
		if s, _, err = d.PrepareFlags(sql, sqlite3.PREPARE_PERSISTENT); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
		d.prepared[sql] = s
	}
	for i, arg := range args {
		if err := bind(s, i+1, arg); err != nil {
			return err
		}
	}
	var err error
	for err == nil && s.Step() {
		if row != nil {
			err = row(s)
		}
	}
	return errors.Join(err, s.Reset())
}

func bind(s *sqlite3.Stmt, i int, arg any) error {
	switch v := arg.(type) {
	case nil:
		return s.BindNull(i)
	case string:
		return s.BindText(i, v)
	case []byte:
		return s.BindBlob(i, v)
	case int64:
		return s.BindInt64(i, v)
	case day:
		return s.BindInt64(i, int64(v))
	}
	panic(fmt.Sprintf("facts: bind %T", arg))
}

// atomically runs fn in a transaction.
func (d *database) atomically(fn func() error) (err error) {
	tx, err := d.BeginImmediate()
	if err != nil {
		return err
	}
	defer tx.End(&err)
	return fn()
}

// isCorrupt reports whether err means that the database file is corrupt.
func isCorrupt(err error) bool {
	return errors.Is(err, sqlite3.CORRUPT) || errors.Is(err, sqlite3.NOTADB) || errors.Is(err, sqlite3.IOERR_SHORT_READ)
}

// isTemporary reports whether err comes from the system, such as a full disk or too many open files.
func isTemporary(err error) bool {
	codes := []error{
		sqlite3.CANTOPEN, sqlite3.FULL, sqlite3.BUSY, sqlite3.NOMEM,
		// A full disk can also appear as one of these. A failed read is left out, because it can mean damage.
		sqlite3.IOERR_WRITE, sqlite3.IOERR_FSYNC, sqlite3.IOERR_SHMOPEN, sqlite3.IOERR_SHMSIZE, sqlite3.IOERR_SHMMAP,
	}
	for _, code := range codes {
		if errors.Is(err, code) {
			return true
		}
	}
	return false
}

// isSystemFailure reports whether an operation could succeed later with the same data.
func isSystemFailure(err error) bool { return isTemporary(err) || isDiskProblem(err) }

// escapePath escapes a path for use in an SQLite URI.
func escapePath(name string) string {
	var b []byte
	for _, c := range []byte(name) {
		switch c {
		case '\\':
			b = append(b, '/')
		case '%', '?', '#':
			b = fmt.Appendf(b, "%%%02x", c)
		default:
			b = append(b, c)
		}
	}
	return string(b)
}
