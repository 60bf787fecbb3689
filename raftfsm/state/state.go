// Package state holds the fleet's committed state in go-memdb, so that readers get a
// consistent view without blocking the writer.
//
// Rows are immutable and shared between readers, so copy a row before changing it; Txn does
// not. The only writer is package raftfsm, with one transaction per log entry.
//
// To watch, get the channel, then read, then wait. The channel is closed on the first change
// after it was obtained, so no change is missed. When a snapshot replaces the state, Abandoned
// is closed; get the new Store from the FSM. The package never reads a clock: LastStamp is the
// time of the last entry that changed the state.
//
// go-memdb requires plain strings as index arguments and checks that only at run time, so all
// such conversions are confined to this package.
package state

import (
	"errors"
	"fmt"
	"iter"

	"github.com/hashicorp/go-memdb"
)

// Store holds the fleet's state. Each read of a live Store sees the latest state, while all
// reads of a Snapshot see the same state.
type Store struct {
	View
	db        *memdb.MemDB
	abandoned chan struct{}
}

// New returns an empty store.
func New() *Store {
	db, err := memdb.NewMemDB(schema)
	if err != nil {
		panic(fmt.Sprintf("schema of the state: %v", err)) // the schema is a constant
	}
	return newStore(db, make(chan struct{}))
}

func newStore(db *memdb.MemDB, abandoned chan struct{}) *Store {
	return &Store{
		View:      View{begin: func() *memdb.Txn { return db.Txn(false) }},
		db:        db,
		abandoned: abandoned,
	}
}

// Snapshot returns a point-in-time view without copying. Its watches fire on later changes.
func (s *Store) Snapshot() *Store { return newStore(s.db.Snapshot(), s.abandoned) }

// Abandoned returns a channel that is closed when a restore replaces this Store.
func (s *Store) Abandoned() <-chan struct{} { return s.abandoned }

// Abandon closes Abandoned. Only the FSM calls it, once, after a restore.
func (s *Store) Abandon() { close(s.abandoned) }

// Write starts an exclusive write transaction. Only package raftfsm may call it, because a
// change made outside a log entry would not be replicated.
func (s *Store) Write() *Txn {
	txn := s.db.Txn(true)
	return &Txn{View: View{begin: func() *memdb.Txn { return txn }}, txn: txn}
}

// View provides read access to the state. Callers must not modify the rows that it returns.
type View struct{ begin func() *memdb.Txn }

// Txn is a write transaction that can read its own writes. It takes ownership of the rows
// passed to it, and must end with Commit or Abort.
type Txn struct {
	View
	txn *memdb.Txn
}

// Commit makes the changes visible and wakes the watchers.
func (t *Txn) Commit() { t.txn.Commit() }

// Abort discards the changes. It is a no-op after Commit.
func (t *Txn) Abort() { t.txn.Abort() }

func (t *Txn) put(table string, row any) {
	if err := t.txn.Insert(table, row); err != nil {
		panic(fmt.Sprintf("insert into %s: %v", table, err)) // the schema and row types are fixed
	}
}

func (t *Txn) remove(table string, row any) {
	if err := t.txn.Delete(table, row); err != nil && !errors.Is(err, memdb.ErrNotFound) {
		panic(fmt.Sprintf("delete from %s: %v", table, err))
	}
}

// first returns the first row that matches key in an index, or nil.
func first[T any](v View, table, index, key string) *T {
	row, err := v.begin().First(table, index, key)
	if err != nil {
		panic(fmt.Sprintf("read %s by %s: %v", table, index, err))
	}
	if row == nil {
		return nil
	}
	return row.(*T)
}

// all returns the rows that match key in an index, or every row in index order if no key is given.
func all[T any](v View, table, index string, key ...any) []*T {
	it, err := v.begin().Get(table, index, key...)
	if err != nil {
		panic(fmt.Sprintf("read %s by %s: %v", table, index, err))
	}
	var rows []*T
	for row := it.Next(); row != nil; row = it.Next() {
		rows = append(rows, row.(*T))
	}
	return rows
}

// rowsOf yields the rows of an iterator. A write transaction must not change the table meanwhile.
func rowsOf[T any](it memdb.ResultIterator) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		for row := it.Next(); row != nil; row = it.Next() {
			if !yield(row.(*T)) {
				return
			}
		}
	}
}

// watch returns a channel that is closed when any row of the table changes.
func (v View) watch(table string) <-chan struct{} {
	it, err := v.begin().Get(table, "id")
	if err != nil {
		panic(fmt.Sprintf("watch %s: %v", table, err))
	}
	return it.WatchCh()
}
