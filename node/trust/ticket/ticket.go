// Package ticket defines the signed orders that hosts act on, and their signed results.
//
// A ticket is a pure function of a command's committed row and its newest fleet.Mint. Each voter
// builds and signs the same bytes from its own state, and never signs bytes sent by another. A
// ticket identifies its targets by a Merkle root, so one ticket serves a whole command and
// each host needs only its own path. A relay can drop or delay a ticket but cannot widen,
// alter or redirect it.
//
// Tickets use a fixed binary layout instead of msgpack because several voters must sign
// identical bytes. Results use msgpack, since each has a single signer that also encodes it.
//
// Verifying a ticket proves only that the voters authorized the command. The host must also
// check that it is a target (VerifyPath), that fleet time is between NotBefore and NotAfter,
// and that the command is not a duplicate (the journal).
package ticket

import (
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// Version is the version of the layout that this release writes and reads.
const Version byte = 1

// Kinds of tickets. The kind is signed, so a relay cannot make a host start a staged command early.
const (
	KindCommand byte = 1 // lets a host run a command
	KindStaged  byte = 2 // lets a host accept a command, and run it after a Release
)

const (
	maxNested = 32
	maxRunAs  = 128

	idSize        = 16 // of a fleet or command ID
	keyIDSize     = 8
	signatureSize = keyIDSize + 64
	maxSignatures = 5

	// MaxTicket and MaxSigned are the sizes of the largest ticket, without and
	// with signatures, in bytes.
	MaxTicket = fixedSize + maxNested*32 + maxRunAs
	MaxSigned = MaxTicket + maxSignatures*signatureSize

	// fixedSize adds up the encoded fields of a Ticket in order. Of Nested and RunAs, it includes
	// only the count bytes.
	fixedSize = 1 + 1 + 16 + 4 + 16 + 4 + 32 + 1 + 32 + 1 + 4 + 32 + 8 + 4 + 8 + 8 + 8
)

// Ticket is an order to run one command on the hosts in the Merkle tree Root. The fields are
// encoded in order, big-endian. Nested and RunAs are preceded by a count byte, and IDs are
// hex-decoded.
type Ticket struct {
	Version byte
	Kind    byte
	Fleet   fleet.ID
	Epoch   uint32 // trust.json epoch
	Command fleet.CommandID
	Attempt uint32

	Document   fleet.Digest   // digest of the document's content
	Nested     []fleet.Digest // digests of the document and of an account grant, see ForCommand; at most 32
	Parameters fleet.Digest
	RunAs      string // at most 128 bytes, 32 on hosts of the first releases; empty is root

	Targets uint32   // number of targets
	Root    [32]byte // Merkle root of the targets

	Created   int64  // stamp of the command
	Mint      uint32 // number of the mint
	NotBefore int64  // stamp of the mint
	NotAfter  int64  // start deadline
	Expires   int64  // when the command expires
}

// legacyDocuments are the built-in documents that every host can run, in the single version
// that the first releases had.
var legacyDocuments = []string{"AWS-RunShellScript", "AWS-RunPowerShellScript", "Fleet-RunShellScript", "Fleet-Upgrade"}

// ForCommand returns the ticket for a command's row and its newest mint.
//
// The first releases support few documents and misinterpret some others, but they refuse any
// ticket with nested documents. For a document that was not built into them, the ticket
// therefore lists the document's own digest in Nested, so that only newer hosts accept it.
//
// The grant of a personal account follows it. Releases without personal accounts refuse a ticket
// with any other digest than the document's, and ask for an upgrade.
func ForCommand(c *fleet.Command, fleetID fleet.ID, epoch uint32) *Ticket {
	kind := KindCommand
	if c.Staged() {
		kind = KindStaged
	}

	var nested []fleet.Digest
	if c.DocumentVersion != "1" || !slices.Contains(legacyDocuments, c.DocumentName) {
		nested = []fleet.Digest{c.Document}
	}
	if c.Personal != nil {
		nested = []fleet.Digest{c.Document, c.Personal.Digest()}
	}

	return &Ticket{
		Version:    Version,
		Kind:       kind,
		Fleet:      fleetID,
		Epoch:      epoch,
		Command:    c.ID,
		Attempt:    c.Attempt,
		Document:   c.Document,
		Nested:     nested,
		Parameters: c.ParametersDigest,
		RunAs:      c.RunAs,
		Targets:    uint32(len(c.Targets)),
		Root:       Root(c.Targets),
		Created:    c.Created,
		Mint:       c.Mint.N,
		NotBefore:  c.Mint.NotBefore,
		NotAfter:   c.NotAfter,
		Expires:    c.Expires,
	}
}

// AccountGrant returns the digest of the ticket's fleet.AccountGrant, or false if it has none.
func (t *Ticket) AccountGrant() (fleet.Digest, bool) {
	if t.RunAs != fleet.Personal || len(t.Nested) != 2 || t.Nested[0] != t.Document {
		return fleet.Digest{}, false
	}
	return t.Nested[1], true
}

// Staged reports whether the host waits for a Release before it begins.
func (t *Ticket) Staged() bool { return t.Kind == KindStaged }

// IsStaged reports whether an already validated ticket, signed or not, is for a staged command.
func IsStaged(b []byte) bool { return len(b) > 1 && b[1] == KindStaged }

// Bytes returns the canonical encoding, or nil if a field does not fit the layout.
func (t *Ticket) Bytes() []byte {
	if t.check() != nil {
		return nil
	}
	return encode(t.Version, t.Kind, t.Fleet, t.Epoch, t.Command, t.Attempt,
		t.Document[:], byte(len(t.Nested)), t.Nested, t.Parameters[:], byte(len(t.RunAs)), []byte(t.RunAs),
		t.Targets, t.Root[:], t.Created, t.Mint, t.NotBefore, t.NotAfter, t.Expires)
}

var ticketCodec = codec{"ticket", identity.UseTicket, Version, MaxSigned}

// Parse parses a ticket, rejecting trailing bytes. Errors are of kind Invalid.
func Parse(b []byte) (*Ticket, error) {
	t, rest, err := parse(b)
	if err != nil {
		return nil, err
	}
	if len(rest) != 0 {
		return nil, ticketCodec.errMalformed("%d trailing bytes", len(rest))
	}
	return t, nil
}

// parse reads the ticket that b begins with.
func parse(b []byte) (*Ticket, []byte, error) {
	t := &Ticket{Version: Version}
	rest, err := ticketCodec.read(b, t.readFields)
	if err != nil {
		return nil, nil, err
	}
	return t, rest, t.check()
}

// readFields reads what follows the version, in the order of Bytes.
func (t *Ticket) readFields(r *reader) {
	t.Kind = r.u8()
	t.Fleet = r.fleetID()
	t.Epoch = r.u32()
	t.Command = r.commandID()
	t.Attempt = r.u32()
	t.Document = r.digest()

	// One digest over the limit is enough for check to reject the list.
	nested := int(r.u8())
	for range min(nested, maxNested+1) {
		t.Nested = append(t.Nested, r.digest())
	}

	t.Parameters = r.digest()
	runAsSize := int(r.u8())
	t.RunAs = string(r.take(runAsSize))
	t.Targets = r.u32()
	t.Root = r.digest()

	t.Created = r.i64()
	t.Mint = r.u32()
	t.NotBefore = r.i64()
	t.NotAfter = r.i64()
	t.Expires = r.i64()
}

func (t *Ticket) check() error {
	knownKind := t.Kind == KindCommand || t.Kind == KindStaged
	if t.Version != Version || !knownKind {
		return ticketCodec.errMalformed("version %d and kind %d are not known", t.Version, t.Kind)
	}
	if err := ticketCodec.checkIDs(t.Fleet, t.Command); err != nil {
		return err
	}
	if len(t.Nested) > maxNested {
		return ticketCodec.errMalformed("more than %d nested documents", maxNested)
	}
	if len(t.RunAs) > maxRunAs || !utf8.ValidString(t.RunAs) || strings.ContainsFunc(t.RunAs, isControl) {
		return ticketCodec.errMalformed("the user to run as must be plain text of at most %d bytes", maxRunAs)
	}
	if t.Created < 0 || t.NotBefore < 0 || t.NotAfter < 0 || t.Expires < t.NotAfter {
		return ticketCodec.errMalformed("timestamps are negative or out of order")
	}
	return nil
}

func isControl(r rune) bool { return r < 0x20 || r == 0x7f }

// commandID formats the bytes of a command ID as a UUID.
func commandID(b []byte) fleet.CommandID {
	s := hex.EncodeToString(b)
	return fleet.CommandID(s[:8] + "-" + s[8:12] + "-" + s[12:16] + "-" + s[16:20] + "-" + s[20:])
}

// reader consumes fields from b. Past the end, it returns zeros and sets short.
type reader struct {
	b     []byte
	short bool
}

func (r *reader) take(n int) []byte {
	if r.short || n > len(r.b) {
		r.short = true
		return make([]byte, n)
	}
	head := r.b[:n]
	r.b = r.b[n:]
	return head
}

func (r *reader) u8() byte    { return r.take(1)[0] }
func (r *reader) u16() uint16 { return binary.BigEndian.Uint16(r.take(2)) }
func (r *reader) u32() uint32 { return binary.BigEndian.Uint32(r.take(4)) }
func (r *reader) i64() int64  { return int64(binary.BigEndian.Uint64(r.take(8))) }

func (r *reader) fleetID() fleet.ID          { return fleet.ID(hex.EncodeToString(r.take(idSize))) }
func (r *reader) commandID() fleet.CommandID { return commandID(r.take(idSize)) }
func (r *reader) digest() fleet.Digest       { return fleet.Digest(r.take(32)) }

// Signature is one voter's signature: the short ID of its quorum key, followed by the Ed25519
// signature.
type Signature [signatureSize]byte

// Sign signs a ticket's bytes with a quorum key.
func Sign(quorum identity.PrivateKey, ticketBytes []byte) Signature {
	return ticketCodec.signature(quorum, ticketBytes)
}

// Key returns the short ID of the signing key.
func (s Signature) Key() fleet.KeyID { return fleet.KeyID(s[:keyIDSize]) }

// Signed is the wire form of a ticket: its exact bytes and 1 to 5 signatures.
type Signed struct {
	Ticket     []byte
	Signatures []Signature
}

// Encode returns the ticket's bytes followed by the signatures.
func (s *Signed) Encode() []byte {
	b := make([]byte, 0, len(s.Ticket)+len(s.Signatures)*signatureSize)
	b = append(b, s.Ticket...)
	for _, signature := range s.Signatures {
		b = append(b, signature[:]...)
	}
	return b
}

// ParseSigned reads what Encode wrote and checks its form; it verifies no
// signature. Errors are of kind Invalid.
func ParseSigned(b []byte) (*Signed, error) {
	_, rest, err := parse(b)
	if err != nil {
		return nil, err
	}
	count := len(rest) / signatureSize
	if len(rest)%signatureSize != 0 || count < 1 || count > maxSignatures {
		return nil, ticketCodec.errMalformed("invalid signature block of %d bytes: expected 1 to %d signatures", len(rest), maxSignatures)
	}

	s := &Signed{Ticket: slices.Clone(b[:len(b)-len(rest)])}
	for signature := range slices.Chunk(rest, signatureSize) {
		s.Signatures = append(s.Signatures, Signature(signature))
	}
	return s, nil
}

// ParseUnverified returns the ticket of a signed ticket without verifying the signatures.
func ParseUnverified(b []byte) (*Ticket, error) {
	s, err := ParseSigned(b)
	if err != nil {
		return nil, err
	}
	return Parse(s.Ticket)
}

// Verify parses the ticket and checks that it matches the fleet and epoch of t and is signed
// by at least t.K distinct voters. Otherwise the error is of kind Denied. Signatures from
// other keys are ignored.
func (s *Signed) Verify(t *identity.Trust) (*Ticket, error) {
	ticket, err := Parse(s.Ticket)
	if err != nil {
		return nil, err
	}

	valid, err := ticketCodec.countSigners(t, ticket.Fleet, ticket.Epoch, s.Ticket, s.Signatures...)
	if err != nil {
		return nil, err
	}

	// ThresholdFor guards against an unvalidated Trust, in which k = 0 would accept an unsigned ticket.
	need := max(t.K, identity.ThresholdFor(len(t.Voters)))
	if valid < need {
		return nil, fleet.Errorf(fleet.Denied, "ticket refused: %d of %d needed voters signed it (trust version %d)",
			valid, need, t.Version)
	}
	return ticket, nil
}
