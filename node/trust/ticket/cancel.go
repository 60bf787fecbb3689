package ticket

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// CancelVersion is the version of the layout of a Cancel.
const CancelVersion byte = 1

const (
	// MaxCancelled is the maximum number of targets listed in one Cancel.
	MaxCancelled = fleet.ShardSize

	// cancelFixed adds up the encoded fields of a Cancel in order, up to the count of Indexes.
	cancelFixed = 1 + 16 + 4 + 16 + 4 + 4 + 32 + 8 + 8 + 8 + 2

	// MaxSignedCancel is the size of the largest Cancel with its signature, in
	// bytes.
	MaxSignedCancel = cancelFixed + MaxCancelled*4 + signatureSize

	// maxCancelSpan bounds how long a host must remember a Cancel for a command that it never
	// received: 30 days to deliver, 30 to run, and a grace period.
	maxCancelSpan = int64(61 * 24 * 3600 * 1e9)
)

// Cancel is the order to stop a command, or never start it, on some of its targets. It is
// final and needs one voter's signature. A ticket needs k because it makes a host act; a
// Cancel only stops it, and must not wait until k voters are reachable.
//
// Like the ticket, it identifies the targets by their Merkle root. A host that never saw the
// ticket can therefore verify its index, and a relay cannot redirect a Cancel to another host.
// The fields are encoded in order, big-endian, with a two-byte count before Indexes.
type Cancel struct {
	Version byte
	Fleet   fleet.ID
	Epoch   uint32 // trust.json epoch
	Command fleet.CommandID
	Attempt uint32

	Targets uint32   // number of targets of the command
	Root    [32]byte // Merkle root of the targets

	Created  int64 // the ticket's times, which determine how long a host keeps the Cancel
	NotAfter int64
	Expires  int64

	Indexes []uint32 // canceled targets, ascending; empty means all
}

// CancelOf returns the Cancel for the targets at indexes (ascending), or for all targets if
// indexes is empty. root is Root(c.Targets).
func CancelOf(c *fleet.Command, root [32]byte, fleetID fleet.ID, epoch uint32, indexes []uint32) *Cancel {
	return &Cancel{
		Version:  CancelVersion,
		Fleet:    fleetID,
		Epoch:    epoch,
		Command:  c.ID,
		Attempt:  c.Attempt,
		Targets:  uint32(len(c.Targets)),
		Root:     root,
		Created:  c.Created,
		NotAfter: c.NotAfter,
		Expires:  c.Expires,
		Indexes:  indexes,
	}
}

// Covers reports whether the target at an index is cancelled.
func (c *Cancel) Covers(index uint32) bool {
	if len(c.Indexes) == 0 {
		return index < c.Targets
	}
	_, ok := slices.BinarySearch(c.Indexes, index)
	return ok
}

// Bytes returns the canonical encoding, or nil if a field does not fit the layout.
func (c *Cancel) Bytes() []byte {
	if c.check() != nil {
		return nil
	}
	return encode(c.Version, c.Fleet, c.Epoch, c.Command, c.Attempt, c.Targets, c.Root[:],
		c.Created, c.NotAfter, c.Expires, uint16(len(c.Indexes)), c.Indexes)
}

func (c *Cancel) check() error {
	if err := cancelCodec.checkHeader(c.Version, c.Fleet, c.Command); err != nil {
		return err
	}

	ordered := 0 <= c.Created && c.Created <= c.NotAfter && c.NotAfter <= c.Expires
	if !ordered || c.Expires-c.Created > maxCancelSpan {
		return cancelCodec.errMalformed("timestamps are negative, out of order or too far apart")
	}

	if len(c.Indexes) > MaxCancelled {
		return cancelCodec.errMalformed("more than %d targets", MaxCancelled)
	}
	if !validIndexes(c.Indexes, c.Targets) {
		return cancelCodec.errMalformed("target indexes are out of order or out of range")
	}
	return nil
}

// SignedCancel is the wire form of a Cancel: its exact bytes and one voter's signature.
type SignedCancel struct {
	Cancel
	Payload   []byte
	Signature Signature
}

var cancelCodec = codec{"cancel", identity.UseCancel, CancelVersion, MaxSignedCancel}

// SignCancel signs a Cancel with a quorum key. It returns nil if c cannot be encoded.
func SignCancel(quorum identity.PrivateKey, c *Cancel) []byte {
	return cancelCodec.sign(quorum, c.Bytes())
}

// ParseSignedCancel parses and validates the output of SignCancel, rejecting trailing bytes.
// It does not verify the signature. Errors are of kind Invalid.
func ParseSignedCancel(b []byte) (*SignedCancel, error) {
	c := Cancel{Version: CancelVersion}
	readFields := func(r *reader) {
		c.Fleet = r.fleetID()
		c.Epoch = r.u32()
		c.Command = r.commandID()
		c.Attempt = r.u32()
		c.Targets = r.u32()
		c.Root = r.digest()
		c.Created = r.i64()
		c.NotAfter = r.i64()
		c.Expires = r.i64()
		c.Indexes = r.indexes(MaxCancelled)
	}

	payload, signature, err := cancelCodec.parse(b, readFields, c.check)
	if err != nil {
		return nil, err
	}
	return &SignedCancel{Cancel: c, Payload: payload, Signature: signature}, nil
}

// Verify checks that the Cancel matches the fleet and epoch of t and is signed by one of its
// voters. Errors are of kind Denied.
func (s *SignedCancel) Verify(t *identity.Trust) error {
	return cancelCodec.verify(t, s.Fleet, s.Epoch, s.Payload, s.Signature)
}
