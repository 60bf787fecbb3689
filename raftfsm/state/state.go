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
	"encoding/binary"
	"errors"
	"fmt"
	"iter"

	"github.com/hashicorp/go-memdb"

	"fleet/node/fleet"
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

// keyed is an indexer that computes a row's key with a function. Keys end in a zero byte, so
// that none is a prefix of another.
type keyed[T any] struct {
	key func(*T) (string, bool)
}

func (k keyed[T]) FromObject(row any) (bool, []byte, error) {
	key, ok := k.key(row.(*T))
	if !ok {
		return false, nil, nil
	}
	return true, []byte(key + "\x00"), nil
}

func (k keyed[T]) FromArgs(args ...any) ([]byte, error) {
	if len(args) != 1 {
		return nil, fmt.Errorf("%d arguments instead of one", len(args))
	}
	key, ok := args[0].(string)
	if !ok {
		return nil, fmt.Errorf("argument of type %T instead of string", args[0])
	}
	return []byte(key + "\x00"), nil
}

// multiKeyed is an index with several keys for one row.
type multiKeyed[T any] struct {
	keyed[T]
	keys func(*T) []string
}

func (k multiKeyed[T]) FromObject(row any) (bool, [][]byte, error) {
	var out [][]byte
	for _, key := range k.keys(row.(*T)) {
		out = append(out, []byte(key+"\x00"))
	}
	return len(out) > 0, out, nil
}

// id returns a table's primary index.
func id[T any](key func(*T) string) *memdb.IndexSchema {
	return &memdb.IndexSchema{Name: "id", Unique: true, Indexer: indexEveryRow(key)}
}

// indexBy returns a secondary index of all rows.
func indexBy[T any](name string, key func(*T) string) *memdb.IndexSchema {
	return &memdb.IndexSchema{Name: name, Indexer: indexEveryRow(key)}
}

// partialIndex returns a secondary index of the rows for which key also returns true.
func partialIndex[T any](name string, key func(*T) (string, bool)) *memdb.IndexSchema {
	return &memdb.IndexSchema{Name: name, AllowMissing: true, Indexer: keyed[T]{key: key}}
}

// indexEveryRow returns an indexer that includes every row.
func indexEveryRow[T any](key func(*T) string) keyed[T] {
	return keyed[T]{key: func(row *T) (string, bool) { return key(row), true }}
}

// sortableKey encodes a number so that strings sort in numeric order.
func sortableKey(n int64) string {
	const signBit = 1 << 63 // flipped, so that negative numbers sort first

	var b [8]byte
	binary.BigEndian.PutUint64(b[:], uint64(n)^signBit)
	return string(b[:])
}

// singletonKey is the key of a table that has a single row.
func singletonKey[T any](*T) string { return "" }

func table(name string, indexes ...*memdb.IndexSchema) *memdb.TableSchema {
	t := &memdb.TableSchema{Name: name, Indexes: map[string]*memdb.IndexSchema{}}
	for _, i := range indexes {
		t.Indexes[i.Name] = i
	}
	return t
}

var schema = &memdb.DBSchema{Tables: map[string]*memdb.TableSchema{
	"fleet": table("fleet", id(singletonKey[Fleet])),
	"trust": table("trust", id(singletonKey[trustRow])),
	"clock": table("clock", id(singletonKey[clockRow])),

	"operators": table("operators",
		id(func(o *fleet.Operator) string { return string(o.Name) }),
		&memdb.IndexSchema{Name: "key", AllowMissing: true, Indexer: multiKeyed[fleet.Operator]{keys: operatorKeys}}),
	"appointments":    table("appointments", id(func(a *Appointment) string { return indexKey(a.Index) })),
	"formeroperators": table("formeroperators", id(func(f *FormerOperator) string { return indexKey(f.Index) })),

	"activations": table("activations",
		id(func(a *fleet.Activation) string { return string(a.ID) })),
	"nodes": table("nodes",
		id(func(n *fleet.Node) string { return string(n.ID) }),
		&memdb.IndexSchema{Name: "key", Unique: true, Indexer: indexEveryRow(func(n *fleet.Node) string { return string(n.Key[:]) })},
		indexBy("name", func(n *fleet.Node) string { return n.Name }),
		partialIndex("cluster", clusterKey),
		partialIndex("activation", func(n *fleet.Node) (string, bool) { return string(n.Activation), n.Activation != "" })),
	"nodecount": table("nodecount", id(singletonKey[nodeCount])),
	"removals": table("removals",
		id(func(r *fleet.Removal) string { return string(r.Node.ID) }),
		partialIndex("activation", func(r *fleet.Removal) (string, bool) {
			return string(r.Node.Activation), r.Node.Activation != ""
		})),

	"commands": table("commands",
		id(func(c *fleet.Command) string { return string(c.ID) }),
		&memdb.IndexSchema{Name: "created", Unique: true, Indexer: indexEveryRow(createdKey)},
		&memdb.IndexSchema{Name: "open", Unique: true, AllowMissing: true, Indexer: keyed[fleet.Command]{
			key: func(c *fleet.Command) (string, bool) { return createdKey(c), c.Open() },
		}}),

	"executions": table("executions",
		id(func(e *Execution) string { return e.ID }),
		indexBy("source", func(e *Execution) string { return sourceKey(e.Type, e.Name) }),
		partialIndex("open", func(e *Execution) (string, bool) { return "open", e.Open() })),
	"signingtrusts": table("signingtrusts", id(func(t *SigningTrust) string { return trustKey(t.Epoch, t.Version) })),

	"gossipkeys": table("gossipkeys", id(singletonKey[GossipKeys])),
	"secretkey":  table("secretkey", id(singletonKey[SecretKey])),
	"targets":    table("targets", id(func(t *fleet.SavedTarget) string { return string(t.Name) })),
	"shards":     table("shards", id(func(s *Shard) string { return shardKey(s.Command, s.N) })),
	"contents":   table("contents", id(func(c *content) string { return string(c.digest[:]) })),

	"requests": table("requests",
		id(func(r *Request) string { return requestKey(r.Kind, r.Object) }),
		partialIndex("signer", func(r *Request) (string, bool) { return signerKey(r.Proof) })),

	"roles":        table("roles", id(func(r *Role) string { return r.Name })),
	"accesslabels": table("accesslabels", id(labelKey)),
	"leases": table("leases",
		id(leaseKey),
		indexBy("name", func(l *Lease) string { return leaseNameKey(l.Name, l.End()) }),
		partialIndex("login", func(l *Lease) (string, bool) { return string(l.Name), l.Login != nil }),
		partialIndex("person", personOf),
		indexBy("review", func(l *Lease) string { return sortableKey(l.Review) })),
	"leasecounts": table("leasecounts", id(func(c *leaseCount) string { return string(c.parent[:]) })),

	"personalaccounts": table("personalaccounts",
		id(func(a *fleet.PersonalAccount) string { return a.Owner }),
		indexBy("name", func(a *fleet.PersonalAccount) string { return a.Name }),
		indexBy("uid", func(a *fleet.PersonalAccount) string { return sortableKey(int64(a.UID)) })),

	"nonces": table("nonces",
		id(func(n *Nonce) string { return nonceKey(n.Key, n.Nonce) }),
		indexBy("expiry", func(n *Nonce) string { return sortableKey(n.NotAfter) })),
	"features":  table("features", id(singletonKey[featuresRow])),
	"marks":     table("marks", id(func(m *fleet.VoterMark) string { return string(m.Node) })),
	"schedules": table("schedules", id(func(s *fleet.BackupSchedule) string { return string(s.Name) })),

	"definitions": table("definitions",
		id(func(d *definition) string { return definitionKey(d.Type, d.Name) }),
		partialIndex("removed", func(d *definition) (string, bool) { return sortableKey(d.Newest().Stamp), d.Newest().Removed })),
	"definedcontents": table("definedcontents", id(func(c *defined[[]byte]) string { return c.key })),
	"definedrequests": table("definedrequests",
		id(func(r *defined[*DefineRequest]) string { return r.key }),
		partialIndex("signer", func(r *defined[*DefineRequest]) (string, bool) { return signerKey(r.value.Proof) })),
	"partialchange": table("partialchange", id(singletonKey[PartialChange])),

	"audit":        table("audit", id(singletonKey[Audit])),
	"conditions":   table("conditions", id(func(c *Condition) string { return c.Key })),
	"deliveries":   table("deliveries", id(func(d *fleet.Delivery) string { return d.Name })),
	"definedbytes": table("definedbytes", id(singletonKey[definedBytes])),
	"noncecounts":  table("noncecounts", id(func(n *nonceCount) string { return string(n.key[:]) })),
}}
