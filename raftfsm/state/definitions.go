package state

// A definition is a named, versioned text that an operator signed, such as a document or a parameter.
// Four tables store them:
//
//   - "definitions" has one row for each name, with its versions, labels and annotations.
//   - "definedcontents" has the text of the versions, by digest.
//   - "definedrequests" has the signed requests that made the changes, by log index.
//   - "definedbytes" has the total size of the other three, which entry.MaxDefined limits.
//
// Definitions can share contents and requests, so those are reference-counted. A writer first adds
// them without references, and then calls PutDefinition, which updates the counts.

import (
	"encoding/binary"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
)

// DefineRequest is a signed Define request, keyed by log index. It is kept while any version,
// label or annotation refers to it.
type DefineRequest struct {
	Index   uint64 `msgpack:"i"`
	Stamp   int64  `msgpack:"s"`
	Request []byte `msgpack:"q"`
	Proof   []byte `msgpack:"p"`

	// More has the other requests of a Change entry. They share the index and the signer, and are
	// kept together.
	More []DefinePart `msgpack:"m,omitempty"`

	// Attestation replaces Proof for a parameter that a runbook stored.
	Attestation *entry.Attestation `msgpack:"a,omitempty"`
}

// DefinePart is a further request in the log entry of a DefineRequest.
type DefinePart struct {
	Stamp   int64  `msgpack:"s"`
	Request []byte `msgpack:"q"`
	Proof   []byte `msgpack:"p"`
}

// Parts returns each request of the log entry on its own.
func (r *DefineRequest) Parts() []*DefineRequest {
	parts := []*DefineRequest{{Index: r.Index, Stamp: r.Stamp, Request: r.Request, Proof: r.Proof, Attestation: r.Attestation}}
	for _, p := range r.More {
		parts = append(parts, &DefineRequest{Index: r.Index, Stamp: p.Stamp, Request: p.Request, Proof: p.Proof})
	}
	return parts
}

// definition is a row of "definitions". Its digest and size are computed on write, because the
// state is hashed every minute to compare it between voters.
type definition struct {
	*fleet.Definition
	digest fleet.Digest // digest of the encoded row
	size   int
}

// defined is a reference-counted content or signed request.
type defined[T any] struct {
	key   string
	value T
	size  int
	refs  int
}

// definedBytes is the only row of "definedbytes".
type definedBytes struct{ n int }

// contentMemory is the memory overhead per version in bytes, measured by BenchmarkDefinitions.
// It exceeds the size of most contents.
const contentMemory = 700

func definitionKey(typ, name string) string { return typ + "\x00" + name }

func definedIndex(index uint64) string { return string(binary.BigEndian.AppendUint64(nil, index)) }

// Definition returns the definition with the given type and name, or nil.
func (v View) Definition(typ, name string) *fleet.Definition {
	if row := first[definition](v, "definitions", "id", definitionKey(typ, name)); row != nil {
		return row.Definition
	}
	return nil
}

// FindVersion returns the version that selector resolves to, or a NotFound error.
func (v View) FindVersion(typ, name, selector string) (*fleet.DefinitionVersion, error) {
	d := v.Definition(typ, name)
	if d == nil {
		return nil, fleet.Errorf(fleet.NotFound, "there is no %s %.140q", DefinitionNoun(typ), name)
	}
	if n := d.Newest(); n.Removed {
		return nil, fleet.Errorf(fleet.NotFound, "%s %s was removed by %s", DefinitionNoun(typ), name, n.Operator)
	}
	if found := d.Select(selector); found != nil {
		return found, nil
	}
	return nil, fleet.Errorf(fleet.NotFound, "%s %s has no version %.100q", DefinitionNoun(typ), name, selector).
		Because(fleet.NoSuchVersion)
}

// DefinitionNoun returns a definition type's name for use in messages.
func DefinitionNoun(typ string) string {
	if typ == fleet.ProviderType {
		return "identity provider"
	}
	b := []byte(typ)
	b[0] |= 0x20 // lowercase the first letter, which is ASCII
	return string(b)
}

// DefinitionsOfType is like Definitions, but returns them all.
func (v View) DefinitionsOfType(typ string) []*fleet.Definition {
	const anyPrefix, fromFirst, noLimit = "", "", 0
	return v.Definitions(typ, anyPrefix, fromFirst, noLimit)
}

// Definitions returns up to limit definitions of a type in name order; 0 means no limit. It
// includes only names that start with prefix and sort later than after.
func (v View) Definitions(typ, prefix, after string, limit int) []*fleet.Definition {
	it, err := v.begin().LowerBound("definitions", "id", definitionKey(typ, max(prefix, after)))
	if err != nil {
		panic(err) // the schema is a constant
	}

	var out []*fleet.Definition
	for d := range rowsOf[definition](it) {
		if limit > 0 && len(out) >= limit {
			break
		}
		if d.Type != typ || !strings.HasPrefix(d.Name, prefix) {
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
		panic(err) // the schema is a constant
	}

	for d := range rowsOf[definition](it) {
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

// DefinedContent returns the content of a version, or nil if no version has it.
func (v View) DefinedContent(digest fleet.Digest) []byte {
	if c := first[defined[[]byte]](v, "definedcontents", "id", string(digest[:])); c != nil {
		return c.value
	}
	return nil
}

// AllDefinedContents returns the contents of all versions.
func (v View) AllDefinedContents() [][]byte {
	var out [][]byte
	for _, c := range all[defined[[]byte]](v, "definedcontents", "id") {
		out = append(out, c.value)
	}
	return out
}

// DefineRequest returns the signed request at a log index, or nil if it is no longer stored.
func (v View) DefineRequest(index uint64) *DefineRequest {
	if r := first[defined[*DefineRequest]](v, "definedrequests", "id", definedIndex(index)); r != nil {
		return r.value
	}
	return nil
}

// DefineRequests returns all stored Define requests, oldest first.
func (v View) DefineRequests() []*DefineRequest {
	var out []*DefineRequest
	for _, r := range all[defined[*DefineRequest]](v, "definedrequests", "id") {
		out = append(out, r.value)
	}
	return out
}

// SingleDefineRequests is like DefineRequests, but lists each request of a Change entry on its own.
func (v View) SingleDefineRequests() (out []*DefineRequest) {
	for _, r := range v.DefineRequests() {
		out = append(out, r.Parts()...)
	}
	return out
}

// DefinedBytes returns the memory used by definitions, including contents and signed requests.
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
	digest := fleet.Sum(b)
	if t.DefinedContent(digest) != nil {
		return
	}

	row := &defined[[]byte]{key: string(digest[:]), value: b, size: len(b) + contentMemory}
	t.put("definedcontents", row)
	t.addBytes(row.size)
}

// PutDefineRequest adds a single request that versions are about to refer to. It joins those that
// already have its log index.
func (t *Txn) PutDefineRequest(r *DefineRequest) {
	row := &defined[*DefineRequest]{key: definedIndex(r.Index), value: r, size: len(r.Request) + len(r.Proof)}
	t.addBytes(row.size)

	if earlier := first[defined[*DefineRequest]](t.View, "definedrequests", "id", row.key); earlier != nil {
		joined := *earlier.value
		joined.More = append(slices.Clone(joined.More), DefinePart{Stamp: r.Stamp, Request: r.Request, Proof: r.Proof})
		row.value = &joined
		row.size += earlier.size
		row.refs = earlier.refs
	}
	t.put("definedrequests", row)
}

// DropUnreferenced removes the request at index if nothing refers to it, as when it only
// removed labels.
func (t *Txn) DropUnreferenced(index uint64) {
	row := first[defined[*DefineRequest]](t.View, "definedrequests", "id", definedIndex(index))
	if row != nil && row.refs == 0 {
		t.remove("definedrequests", row)
		t.addBytes(-row.size)
	}
}

// DropAllUnreferenced removes every content and request that no definition refers to.
func (t *Txn) DropAllUnreferenced() {
	for _, r := range t.DefineRequests() {
		t.DropUnreferenced(r.Index)
	}
	for _, c := range all[defined[[]byte]](t.View, "definedcontents", "id") {
		if c.refs == 0 {
			t.remove("definedcontents", c)
			t.addBytes(-c.size)
		}
	}
}

// PutDefinition adds or replaces a definition, and deletes the contents and requests that are
// no longer referenced.
func (t *Txn) PutDefinition(d *fleet.Definition) {
	old := first[definition](t.View, "definitions", "id", definitionKey(d.Type, d.Name))
	b := wire.MustMarshal(d)
	row := &definition{Definition: d, digest: fleet.Sum(b), size: len(b)}
	t.put("definitions", row)
	t.updateRefs(old, row)
}

// DeleteDefinition removes a row.
func (t *Txn) DeleteDefinition(d *fleet.Definition) {
	if old := first[definition](t.View, "definitions", "id", definitionKey(d.Type, d.Name)); old != nil {
		t.remove("definitions", old)
		t.updateRefs(old, nil)
	}
}

// updateRefs updates the reference counts and the total size when row replaces old. Either may be nil.
func (t *Txn) updateRefs(old, row *definition) {
	// Apply only the net changes, or something that both rows refer to could be deleted in between.
	changes := refChanges{contents: map[fleet.Digest]int{}, requests: map[uint64]int{}}
	if old != nil {
		t.addBytes(-old.size)
		changes.add(old, -1)
	}
	if row != nil {
		t.addBytes(row.size)
		changes.add(row, +1)
	}

	for digest, by := range changes.contents { // map order is safe here, because the updates are independent
		addRefs[[]byte](t, "definedcontents", string(digest[:]), by)
	}
	for index, by := range changes.requests {
		addRefs[*DefineRequest](t, "definedrequests", definedIndex(index), by)
	}
}

// refChanges accumulates changes to reference counts.
type refChanges struct {
	contents map[fleet.Digest]int
	requests map[uint64]int // by log index
}

// add records a change of delta for each reference that d has to a content or a request.
func (c refChanges) add(d *definition, delta int) {
	for _, version := range d.Versions {
		if !version.Removed {
			c.contents[version.Content] += delta
		}
		c.requests[version.Index] += delta
	}
	for _, label := range d.Labels {
		c.requests[label.Index] += delta
	}
	for _, annotation := range d.Annotations {
		c.requests[annotation.Index] += delta
	}
}

// addRefs adjusts a row's reference count, and deletes the row at zero.
func addRefs[T any](t *Txn, table, key string, by int) {
	row := first[defined[T]](t.View, table, "id", key)
	if row == nil || by == 0 {
		return
	}

	changed := *row
	changed.refs += by
	if changed.refs > 0 {
		t.put(table, &changed)
		return
	}
	t.remove(table, row)
	t.addBytes(-row.size)
}

// HasUnreferenced reports whether any content or request is not referenced by a definition.
func (v View) HasUnreferenced() bool {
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

// PruneRemovals deletes up to limit tombstones older than stamp.
func (t *Txn) PruneRemovals(stamp int64, limit int) {
	// This index has only the removed definitions, oldest removal first.
	it, err := t.txn.Get("definitions", "removed")
	if err != nil {
		panic(err) // the schema is a constant
	}

	var gone []*fleet.Definition // collect first, because deleting invalidates the iterator
	for d := range rowsOf[definition](it) {
		if d.Newest().Stamp >= stamp || len(gone) >= limit {
			break
		}
		gone = append(gone, d.Definition)
	}

	for _, d := range gone {
		t.DeleteDefinition(d)
	}
}
