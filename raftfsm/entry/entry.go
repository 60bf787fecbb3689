// Package entry defines the wire format of the replicated log, and the frozen decoders for the
// requests that operators sign.
//
// An entry is a version byte, a kind byte and a msgpack body. Kinds are numbered explicitly
// and never reused. Bodies are decoded strictly, so that a voter stops at an entry from a
// newer release instead of partially applying it. The proposer puts all nondeterministic
// values, such as times and IDs, in the entry.
//
// A signed request is carried as its exact JSON bytes. Package statewriter, co-signers and
// Apply all use the decoder in this package, so they cannot interpret it differently. A
// decoder never changes once released; a new field means a new request version. Validation
// uses only ASCII patterns and fixed ranges, because Unicode tables change between Go releases
// and all voters must reach the same result.
//
// This package only parses and validates. It has no access to state, and leaves signature
// verification to raftfsm and node/identity.
package entry

import (
	"errors"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// Version is the first byte of every entry that this release writes or reads.
const Version = 1

// headerSize is the size of the version and the kind, which precede the body.
const headerSize = 2

// Limits of an entry, in bytes. Larger entries delay Raft's heartbeats.
const (
	MaxSize     = 256 << 10 // the whole entry
	MaxRequest  = 192 << 10 // the JSON of a signed request
	MaxDocument = 64 << 10  // the content of a document
	MaxProof    = 1 << 10
	MaxRandom   = 32
	MaxSource   = 64 // a client's address
)

// Skew is the maximum clock skew between two hosts. A host misses a deadline only if it has
// not responded by the deadline plus Skew.
const Skew = 60 * time.Second

// ExpiryGrace is added to a command's delivery and execution timeouts, so that a host that
// uses up both still has time to kill the processes and report.
const ExpiryGrace = 2 * time.Minute

// MaxStamp is the largest stamp, the start of the year 2200: sums of a stamp
// and the longest durations stay far from overflow.
const MaxStamp int64 = 7258118400 * int64(time.Second)

// ErrUnknown is wrapped by every Decode error. The entry is corrupt, or comes from a release
// with different kinds or fields. A replica must then stop, because it cannot know how the
// others apply the entry.
var ErrUnknown = errors.New("log entry of an unknown version, kind or form")

// Kind identifies the type of an entry.
type Kind uint8

// Entry kinds. The numbers are persisted in logs, so never change or reuse one.
const (
	KindGenesis          Kind = 1
	KindTrust            Kind = 2
	KindCreateActivation Kind = 3
	KindDeleteActivation Kind = 4
	KindEnrol            Kind = 5
	KindAddTags          Kind = 6
	KindRemoveTags       Kind = 7
	KindSendCommand      Kind = 8
	KindMint             Kind = 9
	KindResults          Kind = 10
	KindExpire           Kind = 11
	KindAddress          Kind = 12
	KindCancelCommand    Kind = 13
	KindRemoveNode       Kind = 14
	KindLeave            Kind = 15
	KindRenameNode       Kind = 16
	KindCreateOperator   Kind = 17
	KindDeleteOperator   Kind = 18
	KindPutTarget        Kind = 19
	KindDeleteTarget     Kind = 20
	KindRelease          Kind = 22
	KindRetire           Kind = 23
	KindFeatures         Kind = 24
	KindMarks            Kind = 25
	KindGossipKey        Kind = 29
	KindScheduleBackup   Kind = 30
	KindSeal             Kind = 31
	KindAppointOperator  Kind = 32
	KindPutOperator      Kind = 33
	KindDefine           Kind = 35
	KindSecretKey        Kind = 36
	KindCreateLease      Kind = 37
	KindRevokeLease      Kind = 38
	KindSignal           Kind = 39
	KindDerive           Kind = 40
	KindNotes            Kind = 41
	KindDelivered        Kind = 42
	KindLogin            Kind = 43
	KindChange           Kind = 44
	KindExpireParameter  Kind = 49
)

// Body is the decoded body of an entry: a pointer to one of the types below.
type Body interface {
	// Kind returns the entry's kind byte.
	Kind() Kind

	// Check validates the body's fields. It depends only on the body, so every replica rejects the
	// same entries.
	Check() error
}

// kindInfo describes one entry kind.
type kindInfo struct {
	name      string
	operation string // the operation that an operator's proof must name, if any
	decode    func([]byte) (Body, error)
}

var kinds = map[Kind]kindInfo{
	KindGenesis:          {"Genesis", "", decode[Genesis]},
	KindTrust:            {"Trust", "", decode[Trust]},
	KindCreateActivation: {"CreateActivation", "CreateActivation", decode[CreateActivation]},
	KindDeleteActivation: {"DeleteActivation", "DeleteActivation", decode[DeleteActivation]},
	KindEnrol:            {"Enrol", "", decode[Enrol]},
	KindAddTags:          {"AddTags", "AddTagsToResource", decode[AddTags]},
	KindRemoveTags:       {"RemoveTags", "RemoveTagsFromResource", decode[RemoveTags]},
	KindSendCommand:      {"SendCommand", "SendCommand", decode[SendCommand]},
	KindMint:             {"Mint", "", decode[Mint]},
	KindResults:          {"Results", "", decode[Results]},
	KindExpire:           {"Expire", "", decode[Expire]},
	KindAddress:          {"Address", "", decode[Address]},
	KindCancelCommand:    {"CancelCommand", "CancelCommand", decode[CancelCommand]},
	KindRemoveNode:       {"RemoveNode", "DeregisterManagedInstance", decode[RemoveNode]},
	KindLeave:            {"Leave", "", decode[Leave]},
	KindRenameNode:       {"RenameNode", "RenameNode", decode[RenameNode]},
	KindCreateOperator:   {"CreateOperator", "CreateOperator", decode[CreateOperator]},
	KindDeleteOperator:   {"DeleteOperator", "DeleteOperator", decode[DeleteOperator]},
	KindPutTarget:        {"PutTarget", "PutTarget", decode[PutTarget]},
	KindDeleteTarget:     {"DeleteTarget", "DeleteTarget", decode[DeleteTarget]},
	KindGossipKey:        {"GossipKey", "", decode[GossipKey]},
	KindRelease:          {"Release", "", decode[Release]},
	KindRetire:           {"Retire", "", decode[Retire]},
	KindFeatures:         {"Features", "", decodeFeatures},
	KindMarks:            {"Marks", "", decode[Marks]},
	KindScheduleBackup:   {"ScheduleBackup", "ScheduleBackup", decode[ScheduleBackup]},
	KindSeal:             {"Seal", "", decode[Seal]},
	KindAppointOperator:  {"AppointOperator", "AppointOperator", decode[AppointOperator]},
	KindPutOperator:      {"PutOperator", "PutOperator", decode[PutOperator]},
	KindDefine:           {"Define", "", decode[Define]}, // see Define.Operation
	KindSecretKey:        {"SecretKey", "", decode[SecretKey]},
	KindCreateLease:      {"CreateLease", "CreateLease", decode[CreateLease]},
	KindRevokeLease:      {"RevokeLease", "RevokeLease", decode[RevokeLease]},
	KindSignal:           {"Signal", "SignalExecution", decode[Signal]},
	KindDerive:           {"Derive", "", decode[Derive]},
	KindNotes:            {"Notes", "", decode[Notes]},
	KindDelivered:        {"Delivered", "", decode[Delivered]},
	KindLogin:            {"Login", "", decode[Login]},
	KindChange:           {"Change", "", decode[Change]},
	KindExpireParameter:  {"ExpireParameter", "", decode[ExpireParameter]},
}

// String returns the name of the kind, or its number if it is unknown.
func (k Kind) String() string {
	if info, ok := kinds[k]; ok {
		return info.name
	}
	return fmt.Sprintf("kind(%d)", uint8(k))
}

// Operation returns the name used for this kind in proofs and in Operator.May. It is empty for
// kinds without a fixed operator-signed operation.
func (k Kind) Operation() string { return kinds[k].operation }

// Encode serializes an entry. It fails with fleet.TooLarge above MaxSize, and does not call Check.
func Encode(body Body) ([]byte, error) {
	b, err := wire.Marshal(body)
	if err != nil {
		return nil, err
	}
	if size := headerSize + len(b); size > MaxSize {
		return nil, fleet.Errorf(fleet.TooLarge, "a log entry of %d bytes is over the limit of %d", size, MaxSize)
	}
	return append([]byte{Version, byte(body.Kind())}, b...), nil
}

// Decode reads an entry. Every error wraps ErrUnknown.
func Decode(b []byte) (Body, error) {
	if len(b) > MaxSize {
		return nil, fmt.Errorf("%w: %d bytes", ErrUnknown, len(b))
	}
	if len(b) < headerSize {
		return nil, fmt.Errorf("%w: no header", ErrUnknown)
	}

	version, kind := b[0], b[1]
	if version != Version {
		return nil, fmt.Errorf("%w: version %d", ErrUnknown, version)
	}
	info, ok := kinds[Kind(kind)]
	if !ok {
		return nil, fmt.Errorf("%w: kind %d", ErrUnknown, kind)
	}

	body, err := info.decode(b[headerSize:])
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrUnknown, info.name, err)
	}
	return body, nil
}

// decode reads the body of one kind.
func decode[T any, P interface {
	*T
	Body
}](b []byte) (Body, error) {
	body := P(new(T))
	if err := wire.UnmarshalStrict(b, body); err != nil {
		return nil, err
	}
	return body, nil
}

// CheckStamp checks that an entry's timestamp is in range.
func CheckStamp(stamp int64) error {
	if stamp <= 0 || stamp > MaxStamp {
		return fleet.Errorf(fleet.Invalid, "timestamp %d is not between 1970 and 2200", stamp)
	}
	return nil
}

// checkBytes checks that b is not empty and has at most max bytes.
func checkBytes(what string, b []byte, max int) error {
	if len(b) == 0 {
		return fleet.Errorf(fleet.Invalid, "the entry has no %s", what)
	}
	if len(b) > max {
		return fleet.Errorf(fleet.TooLarge, "%s of %d bytes is over the limit of %d", what, len(b), max)
	}
	return nil
}
