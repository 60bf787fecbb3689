package state

import (
	"encoding/binary"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// DefineRequest is what an operator signed for definitions, by the index of its
// log entry. It is kept while a version or a label of it lives.
type DefineRequest struct {
	Index   uint64 `msgpack:"i"`
	Stamp   int64  `msgpack:"s"`
	Request []byte `msgpack:"q"`
	Proof   []byte `msgpack:"p"`
}

// definition is a row with what is reckoned once, when it is written: reading
// all of them every minute to compare states must cost little.
type definition struct {
	*fleet.Definition
	digest fleet.Digest // of the row
	size   int
}

// defined is a content or a signed request, with how many versions and labels
// refer to it.
type defined[T any] struct {
	key   string
	value T
	size  int
	refs  int
}

type definedBytes struct{ n int }

// contentMemory is what a voter's memory needs for a version besides its bytes
// (BenchmarkDefinitions): most contents are shorter than that.
const contentMemory = 700

func definitionKey(typ, name string) string { return typ + "\x00" + name }

func definedIndex(index uint64) string { return string(binary.BigEndian.AppendUint64(nil, index)) }

// Definition is the row of a name; nil if there is none.
func (v View) Definition(typ, name string) *fleet.Definition {
	if row := first[definition](v, "definitions", "id", definitionKey(typ, name)); row != nil {
		return row.Definition
	}
	return nil
}

// FindVersion is the version that a selector means, with an error of kind
// NotFound for who asked for it.
func (v View) FindVersion(typ, name, selector string) (*fleet.DefinitionVersion, error) {
	notFound := func(format string, args ...any) (*fleet.DefinitionVersion, error) {
		return nil, fleet.Errorf(fleet.NotFound, format, args...)
	}
	d := v.Definition(typ, name)
	if d == nil {
		return notFound("there is no %s %.140q", DefinitionNoun(typ), name)
	}
	if n := d.Newest(); n.Removed {
		return notFound("%s %s was removed by %s", DefinitionNoun(typ), name, n.Operator)
	}
	if found := d.Select(selector); found != nil {
		return found, nil
	}
	return nil, fleet.Errorf(fleet.NotFound, "%s %s has no version %.100q", DefinitionNoun(typ), name, selector).Because(fleet.NoSuchVersion)
}

// DefinitionNoun is a type in a sentence.
func DefinitionNoun(typ string) string {
	if typ == fleet.ProviderType {
		return "identity provider"
	}
	b := []byte(typ)
	b[0] |= 0x20
	return string(b)
}

// Definitions is at most limit rows of a type, by name, of names that begin with
// prefix and come after after. A limit of 0 is none.
func (v View) Definitions(typ, prefix, after string, limit int) []*fleet.Definition {
	it, err := v.begin().LowerBound("definitions", "id", definitionKey(typ, max(prefix, after)))
	if err != nil {
		panic(err) // the schema is a constant of ours
	}
	var out []*fleet.Definition
	for row := it.Next(); row != nil && (limit <= 0 || len(out) < limit); row = it.Next() {
		d := row.(*definition)
		if d.Type != typ || len(d.Name) < len(prefix) || d.Name[:len(prefix)] != prefix {
			break
		}
		if d.Name != after {
			out = append(out, d.Definition)
		}
	}
	return out
}

// EachDefinition calls f for each row of a type whose name begins with prefix, with
// its digest, by name.
func (v View) EachDefinition(typ, prefix string, f func(d *fleet.Definition, digest fleet.Digest)) {
	it, err := v.begin().LowerBound("definitions", "id", definitionKey(typ, prefix))
	if err != nil {
		panic(err) // the schema is a constant of ours
	}
	for row := it.Next(); row != nil; row = it.Next() {
		d := row.(*definition)
		if d.Type != typ || !strings.HasPrefix(d.Name, prefix) {
			return
		}
		f(d.Definition, d.digest)
	}
}

// AllDefinitions calls f for each row, with its digest, by type and name.
func (v View) AllDefinitions(f func(d *fleet.Definition, digest fleet.Digest) error) error {
	for _, row := range all[definition](v, "definitions", "id") {
		if err := f(row.Definition, row.digest); err != nil {
			return err
		}
	}
	return nil
}

// DefinedContent is the content of a version; nil if no version has it.
func (v View) DefinedContent(digest fleet.Digest) []byte {
	if c := first[defined[[]byte]](v, "definedcontents", "id", string(digest[:])); c != nil {
		return c.value
	}
	return nil
}

// AllDefinedContents is the contents of all versions.
func (v View) AllDefinedContents() [][]byte {
	var out [][]byte
	for _, c := range all[defined[[]byte]](v, "definedcontents", "id") {
		out = append(out, c.value)
	}
	return out
}

// DefineRequest is what was signed in a log entry; nil if nothing of it lives.
func (v View) DefineRequest(index uint64) *DefineRequest {
	if r := first[defined[*DefineRequest]](v, "definedrequests", "id", definedIndex(index)); r != nil {
		return r.value
	}
	return nil
}

// DefineRequests is all of them, oldest first.
func (v View) DefineRequests() []*DefineRequest {
	var out []*DefineRequest
	for _, r := range all[defined[*DefineRequest]](v, "definedrequests", "id") {
		out = append(out, r.value)
	}
	return out
}

// DefinedBytes is what definitions take of a voter's memory, contents and signed
// requests included.
func (v View) DefinedBytes() int {
	if b := first[definedBytes](v, "definedbytes", "id", ""); b != nil {
		return b.n
	}
	return 0
}

func (t *Txn) addBytes(n int) {
	if n != 0 {
		t.put("definedbytes", &definedBytes{t.DefinedBytes() + n})
	}
}

// PutDefinedContent adds a content that a version is about to refer to.
func (t *Txn) PutDefinedContent(b []byte) {
	if digest := fleet.Sum(b); t.DefinedContent(digest) == nil {
		t.put("definedcontents", &defined[[]byte]{key: string(digest[:]), value: b, size: len(b) + contentMemory})
		t.addBytes(len(b) + contentMemory)
	}
}

// PutDefineRequest adds a request that versions are about to refer to.
func (t *Txn) PutDefineRequest(r *DefineRequest) {
	row := &defined[*DefineRequest]{key: definedIndex(r.Index), value: r, size: len(r.Request) + len(r.Proof)}
	t.put("definedrequests", row)
	t.addBytes(row.size)
}

// DropUnreferred removes a request that nothing came to refer to, as one that
// took labels away.
func (t *Txn) DropUnreferred(index uint64) {
	if row := first[defined[*DefineRequest]](t.View, "definedrequests", "id", definedIndex(index)); row != nil && row.refs == 0 {
		t.remove("definedrequests", row)
		t.addBytes(-row.size)
	}
}

// PutDefinition adds or replaces a row. Contents and requests that nothing
// refers to any more go with the old one.
func (t *Txn) PutDefinition(d *fleet.Definition) {
	old := first[definition](t.View, "definitions", "id", definitionKey(d.Type, d.Name))
	b := wire.MustMarshal(d)
	row := &definition{d, fleet.Sum(b), len(b)}
	t.put("definitions", row)
	t.refer(old, row)
}

// DeleteDefinition removes a row.
func (t *Txn) DeleteDefinition(d *fleet.Definition) {
	if old := first[definition](t.View, "definitions", "id", definitionKey(d.Type, d.Name)); old != nil {
		t.remove("definitions", old)
		t.refer(old, nil)
	}
}

// refer counts anew what an old row referred to and a new one does; each may be
// nil.
func (t *Txn) refer(old, row *definition) {
	contents, requests := map[fleet.Digest]int{}, map[uint64]int{}
	count := func(d *definition, by int) {
		if d == nil {
			return
		}
		t.addBytes(by * d.size)
		for _, v := range d.Versions {
			if !v.Removed {
				contents[v.Content] += by
			}
			requests[v.Index] += by
		}
		for _, l := range d.Labels {
			requests[l.Index] += by
		}
		for _, a := range d.Annotations {
			requests[a.Index] += by
		}
	}
	count(old, -1)
	count(row, 1)
	for digest, by := range contents { // the order does not matter: each row by itself
		change(t, "definedcontents", string(digest[:]), by, first[defined[[]byte]])
	}
	for index, by := range requests {
		change(t, "definedrequests", definedIndex(index), by, first[defined[*DefineRequest]])
	}
}

// change counts references to one row, which goes with the last.
func change[T any](t *Txn, table, key string, by int, find func(View, string, string, string) *defined[T]) {
	row := find(t.View, table, "id", key)
	if row == nil || by == 0 {
		return
	}
	changed := *row
	if changed.refs += by; changed.refs > 0 {
		t.put(table, &changed)
		return
	}
	t.remove(table, row)
	t.addBytes(-row.size)
}

// Unreferred reports whether a content or a request is there that no definition
// refers to.
func (v View) Unreferred() bool {
	for _, c := range all[defined[[]byte]](v, "definedcontents", "id") {
		if c.refs == 0 {
			return true
		}
	}
	for _, r := range all[defined[*DefineRequest]](v, "definedrequests", "id") {
		if r.refs == 0 {
			return true
		}
	}
	return false
}

// PruneRemovals forgets names that were removed before stamp, at most limit.
func (t *Txn) PruneRemovals(stamp int64, limit int) {
	it, err := t.txn.Get("definitions", "removed")
	if err != nil {
		panic(err) // the schema is a constant of ours
	}
	var gone []*fleet.Definition // an iterator does not survive a change of what it walks
	for row := it.Next(); row != nil && row.(*definition).Newest().Stamp < stamp && len(gone) < limit; row = it.Next() {
		gone = append(gone, row.(*definition).Definition)
	}
	for _, d := range gone {
		t.DeleteDefinition(d)
	}
}
