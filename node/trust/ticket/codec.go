package ticket

import (
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// codec signs, parses and verifies one kind of voter-signed message. The wire form is the
// payload, whose first byte is the layout version, followed by the signatures: several for a
// Ticket, and one for a Cancel, Release or Ack.
type codec struct {
	name    string // used in errors
	use     identity.Use
	version byte
	maxSize int // maximum size in bytes, including the signature
}

// errMalformed returns the error for a malformed message.
func (c codec) errMalformed(format string, args ...any) error {
	return fleet.Errorf(fleet.Invalid, c.name+": "+format, args...)
}

// checkHeader validates the version and IDs of a message about a command.
func (c codec) checkHeader(version byte, id fleet.ID, command fleet.CommandID) error {
	if err := c.checkVersion(version); err != nil {
		return err
	}
	return c.checkIDs(id, command)
}

// checkIDs validates the format of a fleet ID and a command ID.
func (c codec) checkIDs(id fleet.ID, command fleet.CommandID) error {
	if _, err := fleet.ParseID(string(id)); err != nil {
		return c.errMalformed("%w", err)
	}
	if _, err := fleet.ParseCommandID(string(command)); err != nil {
		return c.errMalformed("%w", err)
	}
	return nil
}

func (c codec) checkVersion(version byte) error {
	if version != c.version {
		return c.errMalformed("unsupported version %d: this release supports version %d", version, c.version)
	}
	return nil
}

func (c codec) signature(quorum identity.PrivateKey, payload []byte) Signature {
	id := quorum.Public().ID()
	return Signature(slices.Concat(id[:], quorum.Sign(c.use, payload)))
}

// sign returns payload followed by one signature, or nil if payload is nil.
func (c codec) sign(quorum identity.PrivateKey, payload []byte) []byte {
	if payload == nil {
		return nil
	}
	s := c.signature(quorum, payload)
	return slices.Concat(payload, s[:])
}

// read checks the version that b begins with, calls fields to read what follows it,
// and returns the remaining bytes. Errors are of kind Invalid.
func (c codec) read(b []byte, fields func(r *reader)) (rest []byte, err error) {
	r := &reader{b: b}

	// An empty message is reported as truncated, not as version 0.
	version := r.u8()
	if err := c.checkVersion(version); err != nil && !r.short {
		return nil, err
	}

	fields(r)
	if r.short {
		return nil, c.errMalformed("message is truncated")
	}
	return r.b, nil
}

// parse parses the output of sign, rejecting trailing bytes, and then calls check. It does not
// verify the signature. Errors are of kind Invalid.
func (c codec) parse(b []byte, fields func(r *reader), check func() error) (payload []byte, s Signature, err error) {
	if len(b) > c.maxSize {
		return nil, s, c.errMalformed("%d bytes are over the limit of %d", len(b), c.maxSize)
	}

	rest, err := c.read(b, func(r *reader) {
		fields(r)
		s = Signature(r.take(signatureSize))
	})
	if err != nil {
		return nil, s, err
	}
	if len(rest) != 0 {
		return nil, s, c.errMalformed("%d trailing bytes", len(rest))
	}
	return slices.Clone(b[:len(b)-signatureSize]), s, check()
}

// countSigners counts the distinct voters of t that signed payload. A message for another fleet or
// epoch is an error of kind Denied.
func (c codec) countSigners(t *identity.Trust, id fleet.ID, epoch uint32, payload []byte, signatures ...Signature) (int, error) {
	if t == nil {
		return 0, fleet.Errorf(fleet.Denied, "%s refused: this host knows no voters", c.name)
	}
	if id != t.Fleet || epoch != t.Epoch {
		return 0, fleet.Errorf(fleet.Denied, "%s refused: it is for fleet %s epoch %d, but this host is in fleet %s epoch %d",
			c.name, id, epoch, t.Fleet, t.Epoch)
	}
	if len(signatures) > maxSignatures {
		return 0, c.errMalformed("%d signatures are over the limit of %d", len(signatures), maxSignatures)
	}

	// Count voters instead of signatures, so that repeating a signature gains nothing.
	valid := map[fleet.NodeID]bool{}
	for _, s := range signatures {
		voter, ok := t.Voter(s.Key())
		if !ok || valid[voter.Node] {
			continue
		}
		if identity.Verify(voter.Key, c.use, payload, s[keyIDSize:]) {
			valid[voter.Node] = true
		}
	}
	return len(valid), nil
}

// verify checks that a message matches the fleet and epoch of t and is signed by one of its
// voters. Errors are of kind Denied.
func (c codec) verify(t *identity.Trust, id fleet.ID, epoch uint32, payload []byte, s Signature) error {
	n, err := c.countSigners(t, id, epoch, payload, s)
	if err == nil && n == 0 {
		return fleet.Errorf(fleet.Denied, "%s refused: no voter signed it (trust version %d)", c.name, t.Version)
	}
	return err
}

// encode concatenates fields: an ID as the 16 bytes of its hex digits, everything else
// as encoding/binary writes it, big-endian. It returns nil if a field does not fit.
func encode(fields ...any) (b []byte) {
	for _, field := range fields {
		var err error
		switch v := field.(type) {
		case fleet.ID:
			b, err = appendID(b, string(v))
		case fleet.CommandID:
			b, err = appendID(b, strings.ReplaceAll(string(v), "-", ""))
		default:
			b, err = binary.Append(b, binary.BigEndian, v)
		}
		if err != nil {
			return nil
		}
	}
	return b
}

func appendID(b []byte, digits string) ([]byte, error) {
	if len(digits) != hex.EncodedLen(idSize) {
		return nil, hex.ErrLength
	}
	return hex.AppendDecode(b, []byte(digits))
}

// indexes reads a list of target indexes. It stops at limit+1, so that validation rejects a
// list that is too long.
func (r *reader) indexes(limit int) (all []uint32) {
	count := int(r.u16())
	for range min(count, limit+1) {
		all = append(all, r.u32())
	}
	return all
}

// validIndexes reports whether indexes are strictly ascending and less than targets.
func validIndexes(indexes []uint32, targets uint32) bool {
	for i, index := range indexes {
		if index >= targets {
			return false
		}
		if i > 0 && index <= indexes[i-1] {
			return false
		}
	}
	return true
}
