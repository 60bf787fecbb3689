package state

// This file counts the references from definitions, such as documents and parameters, to the contents
// and signed requests that they can share. A writer first adds those without references, and then
// calls PutDefinition, which updates the counts. A row is deleted when its count returns to zero.
//
// Every change also updates the total size of all definitions, which entry.MaxDefined limits.

import "fleet/node/fleet"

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

// DropUnreferenced removes the request at index if nothing refers to it, as when it only
// removed labels.
func (t *Txn) DropUnreferenced(index uint64) {
	row := first[defined[*DefineRequest]](t.View, "definedrequests", "id", definedIndex(index))
	if row != nil && row.refs == 0 {
		t.remove("definedrequests", row)
		t.addBytes(-row.size)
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
