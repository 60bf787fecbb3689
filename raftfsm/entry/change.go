package entry

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

// Limits of a change.
const (
	MaxChange      = fleet.MaxChangeRequest // in bytes; the encoding is smaller than the request's JSON
	MaxChangeParts = 500

	fragmentSize = 192 << 10 // leaves room below MaxSize
)

// Change carries an encoded ChangeV1, or a fragment of one that exceeds the size of an entry.
// Nothing takes effect before the last fragment.
type Change struct {
	Stamp  int64        `msgpack:"s"`
	Digest fleet.Digest `msgpack:"h"` // of the whole encoding
	Size   int          `msgpack:"n"` // of the whole encoding
	Offset int          `msgpack:"o"` // where Data starts in it
	Data   []byte       `msgpack:"d"`
}

// NewChange returns an entry with all of a change. Propose its Fragments.
func NewChange(stamp int64, change *ChangeV1) *Change {
	data := wire.MustMarshal(change)
	return &Change{Stamp: stamp, Digest: fleet.Sum(data), Size: len(data), Data: data}
}

// Kind returns KindChange.
func (*Change) Kind() Kind { return KindChange }

// Check validates the fields.
func (c *Change) Check() error {
	if err := checkBytes("change", c.Data, MaxChange); err != nil {
		return err
	}
	if c.Size <= 0 || c.Size > MaxChange {
		return fleet.Errorf(fleet.Invalid, "a change must have 1 to %d bytes, not %d", MaxChange, c.Size)
	}
	if c.Offset < 0 || c.Offset > c.Size-len(c.Data) {
		return fleet.Errorf(fleet.Invalid, "the fragment is outside its change")
	}
	return CheckStamp(c.Stamp)
}

// Fragments splits c into entries that fit in the log.
func (c *Change) Fragments() (fragments []*Change) {
	offset := c.Offset
	for data := range slices.Chunk(c.Data, fragmentSize) {
		fragments = append(fragments, &Change{Stamp: c.Stamp, Digest: c.Digest, Size: c.Size, Offset: offset, Data: data})
		offset += len(data)
	}
	return fragments
}

// ChangeV1 is a fleet.ApplyChangeRequest in the log.
type ChangeV1 struct {
	Parts []fleet.ChangePart `msgpack:"p"`
	Basis fleet.ChangeBasis  `msgpack:"b"`

	// The client's addresses, as in Authority.
	Source  string `msgpack:"sa,omitempty"`
	Claimed string `msgpack:"ca,omitempty"`
}

// ParseChange reads the joined fragments of a change. It does not validate the single parts.
func ParseChange(b []byte) (*ChangeV1, error) {
	change := new(ChangeV1)
	if wire.UnmarshalStrict(b, change) != nil {
		// The decoder's own message could differ between releases.
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the change")
	}
	if _, err := change.FirstProof(); err != nil {
		return nil, err
	}
	if RoleParts(change.Parts) > 1 {
		return nil, fleet.Errorf(fleet.Invalid, "only one part of a change can define roles")
	}
	return change, nil
}

// RoleParts counts the parts that define roles. A change can have only one, because the history of
// permissions has one row for each log index.
func RoleParts(parts []fleet.ChangePart) (n int) {
	for _, part := range parts {
		if part.Type == fleet.RoleType {
			n++
		}
	}
	return n
}

// FirstProof returns the unverified proof of the first part. It fails unless all parts name the same signer.
func (c *ChangeV1) FirstProof() (*identity.SignedProof, error) {
	if len(c.Parts) == 0 || len(c.Parts) > MaxChangeParts {
		return nil, fleet.Errorf(fleet.Invalid, "a change must have 1 to %d parts, not %d", MaxChangeParts, len(c.Parts))
	}
	first, err := identity.ParseProof(c.Parts[0].Proof)
	if err != nil {
		return nil, err
	}

	for _, part := range c.Parts[1:] {
		p, err := identity.ParseProof(part.Proof)
		if err != nil {
			return nil, err
		}
		if p.Operator != first.Operator || p.Key != first.Key {
			return nil, fleet.Errorf(fleet.Unauthenticated, "the parts of the change have different signers")
		}
	}
	return first, nil
}

// Entries returns each part as the entry that it would be on its own.
func (c *ChangeV1) Entries(stamp int64) (all []Body, _ error) {
	for _, part := range c.Parts {
		signed := Authority{Stamp: stamp, Request: part.Request, Proof: part.Proof, Source: c.Source, Claimed: c.Claimed}
		switch part.Operation {
		case "":
			all = append(all, &Define{Authority: signed, Type: part.Type, Contents: part.Contents})
		case KindAddTags.Operation():
			all = append(all, &AddTags{Authority: signed})
		case KindRemoveTags.Operation():
			all = append(all, &RemoveTags{Authority: signed})
		default:
			return nil, fleet.Errorf(fleet.Invalid, "the operation %.64q cannot be part of a change", part.Operation)
		}
	}
	return all, nil
}
