package ticket

import (
	"encoding/binary"
	"encoding/hex"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// word is what one voter says alone: a Cancel, a Release, an acknowledgement. It
// travels as its exact bytes, of which the first is the version of their layout, and
// the voter's signature.
type word struct {
	name    string // in errors
	use     identity.Use
	version byte
	most    int // size of the largest with its signature, in bytes
}

// bad is the error for a word whose form is wrong.
func (w word) bad(format string, args ...any) error {
	return fleet.Errorf(fleet.Invalid, w.name+": "+format, args...)
}

// sign signs a word's bytes with a quorum key; nil if there are none.
func (w word) sign(quorum identity.PrivateKey, payload []byte) []byte {
	if payload == nil {
		return nil
	}
	id := quorum.Public().ID()
	return slices.Concat(payload, id[:], quorum.Sign(w.use, payload))
}

// parse reads what sign wrote, and nothing after it; fields reads what stands behind
// the version. It does not verify the signature. Errors are of kind Invalid.
func (w word) parse(b []byte, fields func(r *reader)) (payload []byte, s Signature, err error) {
	if len(b) > w.most {
		return nil, s, w.bad("%d bytes are over the limit of %d", len(b), w.most)
	}
	r := &reader{b: b}
	if version := r.u8(); !r.short && version != w.version {
		return nil, s, w.bad("version %d: this release knows version %d", version, w.version)
	}
	fields(r)
	payload = slices.Clone(b[:len(b)-len(r.b)])
	s = Signature(r.take(signatureSize))
	switch {
	case r.short:
		return nil, s, w.bad("it is cut off")
	case len(r.b) != 0:
		return nil, s, w.bad("%d bytes follow it", len(r.b))
	}
	return payload, s, nil
}

// verify accepts a word of the fleet and epoch of t that a voter of t signed; else the
// error is of kind Denied.
func (w word) verify(t *identity.Trust, id fleet.ID, epoch uint32, payload []byte, s Signature) error {
	if t == nil {
		return fleet.Errorf(fleet.Denied, "%s refused: this host knows no voters", w.name)
	}
	if id != t.Fleet || epoch != t.Epoch {
		return fleet.Errorf(fleet.Denied, "%s refused: it is of fleet %s epoch %d, this host of %s epoch %d", w.name, id, epoch, t.Fleet, t.Epoch)
	}
	voter, ok := t.Voter(s.Key())
	if !ok || !identity.Verify(voter.Key, w.use, payload, s[8:]) {
		return fleet.Errorf(fleet.Denied, "%s refused: no voter signed it (trust version %d)", w.name, t.Version)
	}
	return nil
}

// aim reads which command a Cancel or a Release is about, as both begin behind their
// version.
func (r *reader) aim() (id fleet.ID, epoch uint32, command fleet.CommandID, attempt, targets uint32, root [32]byte) {
	id, epoch = fleet.ID(hex.EncodeToString(r.take(16))), r.u32()
	command, attempt = commandID(r.take(16)), r.u32()
	return id, epoch, command, attempt, r.u32(), r.digest()
}

// indexes reads which of its targets are meant: one more than most at the most, which
// is refused then.
func (r *reader) indexes(most int) (all []uint32) {
	for range min(int(binary.BigEndian.Uint16(r.take(2))), most+1) {
		all = append(all, r.u32())
	}
	return all
}

// named reports whether indexes can be those of some of so many targets: ascending,
// none twice.
func named(indexes []uint32, targets uint32) bool {
	for i, index := range indexes {
		if index >= targets || i > 0 && index <= indexes[i-1] {
			return false
		}
	}
	return true
}
