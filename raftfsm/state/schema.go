package state

// This file declares the state's tables and their indexes. Each index is defined by a function that
// returns a row's key as a string, and yields its rows in the order of those keys. go-memdb requires
// every table to have a unique index named "id".

import (
	"encoding/binary"
	"fmt"

	"github.com/hashicorp/go-memdb"

	"fleet/node/fleet"
)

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

// uniqueIndex declares that no two rows have the same key in an index.
func uniqueIndex(index *memdb.IndexSchema) *memdb.IndexSchema {
	index.Unique = true
	return index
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

	"timeresets": table("timeresets", id(singletonKey[timeResetsRow])),

	"operators": table("operators",
		id(func(o *fleet.Operator) string { return string(o.Name) }),
		&memdb.IndexSchema{Name: "key", AllowMissing: true, Indexer: multiKeyed[fleet.Operator]{keys: operatorKeys}}),
	"appointments":    table("appointments", id(func(a *Appointment) string { return indexKey(a.Index) })),
	"formeroperators": table("formeroperators", id(func(f *FormerOperator) string { return indexKey(f.Index) })),

	"activations": table("activations",
		id(func(a *fleet.Activation) string { return string(a.ID) })),
	"nodes": table("nodes",
		id(func(n *fleet.Node) string { return string(n.ID) }),
		uniqueIndex(indexBy("key", func(n *fleet.Node) string { return string(n.Key[:]) })),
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
		uniqueIndex(indexBy("created", createdKey)),
		uniqueIndex(partialIndex("open", func(c *fleet.Command) (string, bool) { return createdKey(c), c.Open() }))),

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
	"accountlogins": table("accountlogins", id(func(l *AccountLogin) string { return l.Owner })),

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
