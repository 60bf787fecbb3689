package ticket

import (
	"cmp"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// CancelVersion is the version of the layout of a Cancel.
const CancelVersion byte = 1

const (
	// MaxCancelled is how many targets one Cancel names.
	MaxCancelled = fleet.ShardSize

	cancelFixed = 1 + 16 + 4 + 16 + 4 + 4 + 32 + 8 + 8 + 8 + 2

	// MaxSignedCancel is the size of the largest Cancel with its signature, in
	// bytes.
	MaxSignedCancel = cancelFixed + MaxCancelled*4 + signatureSize

	// maxCancelSpan bounds how long a host must remember a Cancel of a command
	// that it never saw: 30 days to deliver, 30 to run, and the grace.
	maxCancelSpan = int64(61 * 24 * 3600 * 1e9)
)

// Cancel is the order to end a command, or never to begin it, on some of its
// targets. It is final, and one voter signs it: a ticket needs k because it
// makes a host act, a Cancel only makes it stop, and must not wait until k
// voters can be reached.
//
// It names the targets as the ticket does, by the root of the tree over them,
// so that a host that never saw the ticket knows by its path which target it
// is, and nobody who carries a Cancel can turn it on another host. The layout,
// big-endian, is the order of the fields; Indexes are preceded by a count of
// two bytes.
type Cancel struct {
	Version byte
	Fleet   fleet.ID
	Epoch   uint32 // of trust.json
	Command fleet.CommandID
	Attempt uint32

	Targets uint32   // of the command
	Root    [32]byte // of the tree over them

	Created  int64 // as in the ticket: how long a host must remember it
	NotAfter int64
	Expires  int64

	Indexes []uint32 // targets on which it is cancelled, ascending; empty is all
}

// CancelOf is the Cancel of a command's targets at indexes, ascending; of all
// targets when there are none.
func CancelOf(c *fleet.Command, fleetID fleet.ID, epoch uint32, indexes []uint32) *Cancel {
	return &Cancel{
		Version: CancelVersion, Fleet: fleetID, Epoch: epoch, Command: c.ID, Attempt: c.Attempt,
		Targets: uint32(len(c.Targets)), Root: Root(c.Targets),
		Created: c.Created, NotAfter: c.NotAfter, Expires: c.Expires, Indexes: indexes,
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

// Bytes is the Cancel's one encoding; nil if a field does not fit the layout,
// which ParseCancel refuses.
func (c *Cancel) Bytes() []byte {
	if c.check() != nil {
		return nil
	}
	return encode(c.Version, c.Fleet, c.Epoch, c.Command, c.Attempt, c.Targets, c.Root[:],
		c.Created, c.NotAfter, c.Expires, uint16(len(c.Indexes)), c.Indexes)
}

func (c *Cancel) check() error {
	if err := cmp.Or(cancelWord.checkVersion(c.Version), cancelWord.checkIDs(c.Fleet, c.Command)); err != nil {
		return err
	}
	if c.Created < 0 || c.NotAfter < c.Created || c.Expires < c.NotAfter || c.Expires-c.Created > maxCancelSpan {
		return cancelWord.bad("its times are negative, out of order or too far apart")
	}
	if len(c.Indexes) > MaxCancelled {
		return cancelWord.bad("it names more than %d targets", MaxCancelled)
	}
	if !named(c.Indexes, c.Targets) {
		return cancelWord.bad("its targets are out of order, or there are not so many")
	}
	return nil
}

// SignedCancel is a Cancel as it travels: its exact bytes and the signature of
// one voter.
type SignedCancel struct {
	Cancel
	Payload   []byte
	Signature Signature
}

var cancelWord = word{"cancel", identity.UseCancel, CancelVersion, MaxSignedCancel}

// SignCancel signs a Cancel with a quorum key; nil if it has no encoding.
func SignCancel(quorum identity.PrivateKey, c *Cancel) []byte {
	return cancelWord.sign(quorum, c.Bytes())
}

// ParseSignedCancel reads what SignCancel wrote, and nothing after it, and
// checks its form; it does not verify the signature. Errors are of kind
// Invalid.
func ParseSignedCancel(b []byte) (*SignedCancel, error) {
	c := Cancel{Version: CancelVersion}
	payload, signature, err := cancelWord.parse(b, func(r *reader) {
		c.Fleet, c.Epoch, c.Command, c.Attempt, c.Targets, c.Root = r.aim()
		c.Created, c.NotAfter, c.Expires = r.i64(), r.i64(), r.i64()
		c.Indexes = r.indexes(MaxCancelled)
	}, c.check)
	if err != nil {
		return nil, err
	}
	return &SignedCancel{Cancel: c, Payload: payload, Signature: signature}, nil
}

// Verify accepts a Cancel of the fleet and epoch of t that a voter of t signed;
// else the error is of kind Denied.
func (s *SignedCancel) Verify(t *identity.Trust) error {
	return cancelWord.verify(t, s.Fleet, s.Epoch, s.Payload, s.Signature)
}
