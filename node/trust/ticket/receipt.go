package ticket

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// This file defines the receipts and acknowledgements that hosts and voters exchange through
// relays. Both are signed because relays are untrusted: a forged receipt would stop the leader
// from redelivering, and a forged acknowledgement would make a host drop its result.

// Versions of the layouts.
const (
	ReceiptVersion byte = 1
	AckVersion     byte = 1
)

const (
	receiptFixed = 1 + 16 + 16 + 4 + 4 + 1 // the version, then the fields of a Receipt in order
	receiptSize  = receiptFixed + 64       // with the Ed25519 signature

	// MaxAcked is the maximum number of results in one acknowledgement.
	MaxAcked = fleet.ShardSize

	ackFixed = 1 + 16 + 4 + 8 + 2 // the version, Fleet, Epoch, Index and the count of Results

	// MaxSignedAck is the size of the largest acknowledgement with its
	// signature, in bytes.
	MaxSignedAck = ackFixed + MaxAcked*len(ResultID{}) + signatureSize
)

// Receipt is a host's confirmation that it has journaled a command and will report a result.
// The fields are encoded in order, big-endian; Staged is one byte, 0 or 1.
type Receipt struct {
	Fleet   fleet.ID
	Command fleet.CommandID
	Attempt uint32
	Index   uint32 // the host's index among the targets
	Staged  bool   // the command waits for a Release
}

// Bytes returns the payload that the host signs, or nil if a field does not fit the layout.
func (r Receipt) Bytes() []byte {
	return encode(ReceiptVersion, r.Fleet, r.Command, r.Attempt, r.Index, r.Staged)
}

// SignReceipt signs a receipt with the host's agent key. It returns nil if r cannot be encoded.
func SignReceipt(agent identity.PrivateKey, r Receipt) []byte {
	payload := r.Bytes()
	if payload == nil {
		return nil
	}
	return append(payload, agent.Sign(identity.UseReceipt, payload)...)
}

// VerifyReceipt checks that b is exactly the receipt want, signed by the host
// whose agent key is given; else the error is of kind Denied.
func VerifyReceipt(b []byte, want Receipt, agent fleet.PublicKey) error {
	payload := want.Bytes()
	matches := payload != nil && len(b) == receiptSize && slices.Equal(b[:receiptFixed], payload)
	if !matches || !identity.Verify(agent, identity.UseReceipt, payload, b[receiptFixed:]) {
		return fleet.Errorf(fleet.Denied, "receipt: not valid for target %d of command %s", want.Index, want.Command)
	}
	return nil
}

// ResultID names one signed result: the first half of the SHA-256 of its bytes.
type ResultID [16]byte

// ResultIDOf returns the ID of a signed result.
func ResultIDOf(signed []byte) ResultID {
	sum := fleet.Sum(signed)
	return ResultID(sum[:16])
}

// Ack is a voter's confirmation that results were committed at or before Index. The fields are
// encoded in order, big-endian, with a two-byte count before Results.
type Ack struct {
	Fleet   fleet.ID
	Epoch   uint32 // trust.json epoch
	Index   uint64 // log index; never 0
	Results []ResultID
}

// Contains reports whether a result is among those acknowledged.
func (a *Ack) Contains(id ResultID) bool { return slices.Contains(a.Results, id) }

// Bytes returns the canonical encoding, or nil if a field does not fit the layout.
func (a *Ack) Bytes() []byte {
	if a.check() != nil {
		return nil
	}
	return encode(AckVersion, a.Fleet, a.Epoch, a.Index, uint16(len(a.Results)), a.Results)
}

func (a *Ack) check() error {
	if _, err := fleet.ParseID(string(a.Fleet)); err != nil {
		return ackCodec.errMalformed("%w", err)
	}
	if a.Index == 0 || len(a.Results) == 0 || len(a.Results) > MaxAcked {
		return ackCodec.errMalformed("must have a log index and 1 to %d results", MaxAcked)
	}
	return nil
}

// SignedAck is the wire form of an Ack.
type SignedAck struct {
	Ack
	Payload   []byte
	Signature Signature
}

var ackCodec = codec{"acknowledgement", identity.UseAck, AckVersion, MaxSignedAck}

// SignAck signs an acknowledgement with a quorum key. It returns nil if a cannot be encoded.
func SignAck(quorum identity.PrivateKey, a *Ack) []byte { return ackCodec.sign(quorum, a.Bytes()) }

// ParseSignedAck parses and validates the output of SignAck, rejecting trailing bytes. It does
// not verify the signature. Errors are of kind Invalid.
func ParseSignedAck(b []byte) (*SignedAck, error) {
	var a Ack
	readFields := func(r *reader) {
		a.Fleet = r.fleetID()
		a.Epoch = r.u32()
		a.Index = uint64(r.i64())

		// One result over the limit is enough for check to reject the list.
		count := int(r.u16())
		for range min(count, MaxAcked+1) {
			id := r.take(len(ResultID{}))
			a.Results = append(a.Results, ResultID(id))
		}
	}

	payload, signature, err := ackCodec.parse(b, readFields, a.check)
	if err != nil {
		return nil, err
	}
	return &SignedAck{Ack: a, Payload: payload, Signature: signature}, nil
}

// Verify checks that the acknowledgement matches the fleet and epoch of t and is signed by one
// of its voters. Errors are of kind Denied.
func (s *SignedAck) Verify(t *identity.Trust) error {
	return ackCodec.verify(t, s.Fleet, s.Epoch, s.Payload, s.Signature)
}
