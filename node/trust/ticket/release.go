package ticket

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// ReleaseVersion is the version of the layout of a Release.
const ReleaseVersion byte = 1

const (
	// MaxReleased is the maximum number of targets in one Release.
	MaxReleased = fleet.ShardSize

	// releaseFixed adds up the encoded fields of a Release in order, up to the count of Indexes.
	releaseFixed = 1 + 16 + 4 + 16 + 4 + 4 + 32 + 8 + 8 + 2

	// MaxSignedRelease is the size of the largest Release with its signature, in
	// bytes.
	MaxSignedRelease = releaseFixed + MaxReleased*4 + signatureSize
)

// Release is the order to start a staged command on some of its targets. One voter signs it,
// based on its own committed state. It grants nothing beyond the ticket that k voters signed:
// it controls when a command runs, not what or where. A compromised voter can therefore bypass
// rate control, but cannot run an unauthorized command.
//
// A Release is idempotent. It identifies the targets as the ticket does; a host needs no
// Merkle proof, because it compares against its own ticket. The fields are encoded in order,
// big-endian, with a two-byte count before Indexes.
type Release struct {
	Version byte
	Fleet   fleet.ID
	Epoch   uint32 // trust.json epoch
	Command fleet.CommandID
	Attempt uint32

	Targets uint32   // number of targets of the command
	Root    [32]byte // Merkle root of the targets

	Released int64 // stamp of the log entry that released the targets
	StartBy  int64 // start deadline; after it, another host may have the concurrency slot

	Indexes []uint32 // released targets, ascending; at least one
}

// ReleaseOf returns the Release for the targets at indexes (ascending), which were released at
// the given stamp. root is the Root of all targets.
func ReleaseOf(c *fleet.Command, root [32]byte, fleetID fleet.ID, epoch uint32, released int64, indexes []uint32) *Release {
	return &Release{
		Version:  ReleaseVersion,
		Fleet:    fleetID,
		Epoch:    epoch,
		Command:  c.ID,
		Attempt:  c.Attempt,
		Targets:  uint32(len(c.Targets)),
		Root:     root,
		Released: released,
		StartBy:  c.StartBy(released),
		Indexes:  indexes,
	}
}

// Covers reports whether the target at an index is released.
func (r *Release) Covers(index uint32) bool {
	_, ok := slices.BinarySearch(r.Indexes, index)
	return ok
}

// Bytes returns the canonical encoding, or nil if a field does not fit the layout.
func (r *Release) Bytes() []byte {
	if r.check() != nil {
		return nil
	}
	return encode(r.Version, r.Fleet, r.Epoch, r.Command, r.Attempt, r.Targets, r.Root[:],
		r.Released, r.StartBy, uint16(len(r.Indexes)), r.Indexes)
}

func (r *Release) check() error {
	if err := releaseCodec.checkHeader(r.Version, r.Fleet, r.Command); err != nil {
		return err
	}
	if r.Released < 0 || r.StartBy < r.Released {
		return releaseCodec.errMalformed("timestamps are negative or out of order")
	}
	if len(r.Indexes) < 1 || len(r.Indexes) > MaxReleased {
		return releaseCodec.errMalformed("must list 1 to %d targets", MaxReleased)
	}
	if !validIndexes(r.Indexes, r.Targets) {
		return releaseCodec.errMalformed("target indexes are out of order or out of range")
	}
	return nil
}

// SignedRelease is the wire form of a Release: its exact bytes and one voter's signature.
type SignedRelease struct {
	Release
	Payload   []byte
	Signature Signature
}

var releaseCodec = codec{"release", identity.UseRelease, ReleaseVersion, MaxSignedRelease}

// SignRelease signs a Release with a quorum key. It returns nil if r cannot be encoded.
func SignRelease(quorum identity.PrivateKey, r *Release) []byte {
	return releaseCodec.sign(quorum, r.Bytes())
}

// ParseSignedRelease parses and validates the output of SignRelease, rejecting trailing bytes.
// It does not verify the signature. Errors are of kind Invalid.
func ParseSignedRelease(b []byte) (*SignedRelease, error) {
	r := Release{Version: ReleaseVersion}
	readFields := func(in *reader) {
		r.Fleet = in.fleetID()
		r.Epoch = in.u32()
		r.Command = in.commandID()
		r.Attempt = in.u32()
		r.Targets = in.u32()
		r.Root = in.digest()
		r.Released = in.i64()
		r.StartBy = in.i64()
		r.Indexes = in.indexes(MaxReleased)
	}

	payload, signature, err := releaseCodec.parse(b, readFields, r.check)
	if err != nil {
		return nil, err
	}
	return &SignedRelease{Release: r, Payload: payload, Signature: signature}, nil
}

// Verify checks that the Release matches the fleet and epoch of t and is signed by one of its
// voters. Errors are of kind Denied.
func (s *SignedRelease) Verify(t *identity.Trust) error {
	return releaseCodec.verify(t, s.Fleet, s.Epoch, s.Payload, s.Signature)
}
