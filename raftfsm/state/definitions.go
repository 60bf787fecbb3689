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
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// definition is a row of "definitions". Its digest and size are computed on write, because the
// state is hashed every minute to compare it between voters.
type definition struct {
	*fleet.Definition
	digest fleet.Digest // digest of the encoded row
	size   int
}

func definitionKey(typ, name string) string { return typ + "\x00" + name }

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
	switch typ {
	case fleet.ProviderType:
		return "identity provider"
	case fleet.HardeningGroupType:
		return "hardening group"
	case fleet.HardeningExceptionType:
		return "hardening exception"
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
