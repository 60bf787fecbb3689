package ticket

import (
	"cmp"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// ReleaseVersion is the version of the layout of a Release.
const ReleaseVersion byte = 1

const (
	// MaxReleased is how many targets one Release names.
	MaxReleased = fleet.ShardSize

	releaseFixed = 1 + 16 + 4 + 16 + 4 + 4 + 32 + 8 + 8 + 2

	// MaxSignedRelease is the size of the largest Release with its signature, in
	// bytes.
	MaxSignedRelease = releaseFixed + MaxReleased*4 + signatureSize
)

// Release is the order to begin a staged command on some of its targets: their
// turn has come. One voter signs it, from what its own state says was decided.
// It gives no right that the ticket, which k voters signed, did not give before:
// it says when, not what or where. So a stolen voter can break the pace of
// commands, and start none.
//
// It may come any number of times and means the same each time. It names the
// targets as the ticket does; a host needs no path, because it compares with the
// ticket that it holds. The layout, big-endian, is the order of the fields;
// Indexes are preceded by a count of two bytes.
type Release struct {
	Version byte
	Fleet   fleet.ID
	Epoch   uint32 // of trust.json
	Command fleet.CommandID
	Attempt uint32

	Targets uint32   // of the command
	Root    [32]byte // of the tree over them

	Released int64 // stamp of the decision
	StartBy  int64 // later than this the host does not begin: its place may be another's

	Indexes []uint32 // targets that were released by this decision, ascending, at least one
}

// ReleaseOf is the Release of a command's targets at indexes, ascending, that
// were released at a stamp.
func ReleaseOf(c *fleet.Command, fleetID fleet.ID, epoch uint32, released int64, indexes []uint32) *Release {
	return &Release{
		Version: ReleaseVersion, Fleet: fleetID, Epoch: epoch, Command: c.ID, Attempt: c.Attempt,
		Targets: uint32(len(c.Targets)), Root: Root(c.Targets),
		Released: released, StartBy: c.StartBy(released), Indexes: indexes,
	}
}

// Covers reports whether the target at an index is released.
func (r *Release) Covers(index uint32) bool {
	_, ok := slices.BinarySearch(r.Indexes, index)
	return ok
}

// Bytes is the Release's one encoding; nil if a field does not fit the layout,
// which ParseSignedRelease refuses.
func (r *Release) Bytes() []byte {
	if r.check() != nil {
		return nil
	}
	return encode(r.Version, r.Fleet, r.Epoch, r.Command, r.Attempt, r.Targets, r.Root[:],
		r.Released, r.StartBy, uint16(len(r.Indexes)), r.Indexes)
}

func (r *Release) check() error {
	if err := cmp.Or(releaseWord.checkVersion(r.Version), releaseWord.checkIDs(r.Fleet, r.Command)); err != nil {
		return err
	}
	if r.Released < 0 || r.StartBy < r.Released {
		return releaseWord.bad("its times are negative or out of order")
	}
	if len(r.Indexes) < 1 || len(r.Indexes) > MaxReleased {
		return releaseWord.bad("it does not name 1 to %d targets", MaxReleased)
	}
	if !named(r.Indexes, r.Targets) {
		return releaseWord.bad("its targets are out of order, or there are not so many")
	}
	return nil
}

// SignedRelease is a Release as it travels: its exact bytes and the signature
// of one voter.
type SignedRelease struct {
	Release
	Payload   []byte
	Signature Signature
}

var releaseWord = word{"release", identity.UseRelease, ReleaseVersion, MaxSignedRelease}

// SignRelease signs a Release with a quorum key; nil if it has no encoding.
func SignRelease(quorum identity.PrivateKey, r *Release) []byte {
	return releaseWord.sign(quorum, r.Bytes())
}

// ParseSignedRelease reads what SignRelease wrote, and nothing after it, and
// checks its form; it does not verify the signature. Errors are of kind
// Invalid.
func ParseSignedRelease(b []byte) (*SignedRelease, error) {
	r := Release{Version: ReleaseVersion}
	payload, signature, err := releaseWord.parse(b, func(in *reader) {
		r.Fleet, r.Epoch, r.Command, r.Attempt, r.Targets, r.Root = in.aim()
		r.Released, r.StartBy = in.i64(), in.i64()
		r.Indexes = in.indexes(MaxReleased)
	}, r.check)
	if err != nil {
		return nil, err
	}
	return &SignedRelease{Release: r, Payload: payload, Signature: signature}, nil
}

// Verify accepts a Release of the fleet and epoch of t that a voter of t signed;
// else the error is of kind Denied.
func (s *SignedRelease) Verify(t *identity.Trust) error {
	return releaseWord.verify(t, s.Fleet, s.Epoch, s.Payload, s.Signature)
}
