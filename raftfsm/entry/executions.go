package entry

import (
	"regexp"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

// Limits of executions.
const (
	MaxRecord         = 48 << 10  // bytes of a Derived
	MaxDerivedCommand = 200 << 10 // bytes of a derived request and its document together
	MaxOpenRollouts   = 20        // of one operator or lease

	// PromptDelivery is the delivery time, in seconds, of a step that does not wait for offline hosts.
	PromptDelivery = 60

	// DerivedLife is how far the stamp of a Derive may be from that of its record.
	DerivedLife = 2 * time.Minute

	// Of each window, the newest KeptRuns that started and KeptNonRuns that did not are
	// kept. Those of rollouts and removed windows are kept for at most KeptFor.
	KeptRuns    = 50
	KeptNonRuns = 20

	recordFormat  = 1
	maxSignatures = 5
)

// Derived is what k voters sign to advance an execution. Each derives it from its own
// state. It holds the whole execution, so only the newest is needed to verify a snapshot.
type Derived struct {
	Format uint8    `msgpack:"v"`
	Fleet  fleet.ID `msgpack:"f"`

	// Epoch and TrustVersion name the trust.json that lists the signers.
	Epoch        uint32 `msgpack:"te"`
	TrustVersion uint32 `msgpack:"tv"`

	Stamp int64  `msgpack:"s"` // fleet time
	Index uint64 `msgpack:"i"` // every signer had applied the log this far

	Execution fleet.Execution `msgpack:"e"`

	// Offline are the targets of the new command that end at once, ascending.
	Offline []uint32 `msgpack:"o,omitempty"`
}

// Encode returns the bytes that voters sign.
func (d Derived) Encode() []byte {
	d.Format = recordFormat
	return wire.MustMarshal(&d)
}

// ParseDerived reads a record. It verifies no signature.
func ParseDerived(b []byte) (*Derived, error) {
	if err := checkBytes("record", b, MaxRecord); err != nil {
		return nil, err
	}
	d := new(Derived)
	if err := wire.UnmarshalStrict(b, d); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the record of an execution: %v", err)
	}
	if d.Format != recordFormat {
		return nil, fleet.Errorf(fleet.Invalid, "the record of an execution has format %d; this release supports format %d", d.Format, recordFormat)
	}
	if _, err := fleet.ParseCommandID(d.Execution.ID); err != nil || d.Execution.Sequence == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the record of an execution has no valid ID or sequence number")
	}
	return d, CheckStamp(d.Stamp)
}

// Derive advances an execution, and sends at most one command: that of its last step.
type Derive struct {
	Stamp      int64                   `msgpack:"s"`
	Record     []byte                  `msgpack:"r"` // a Derived
	Signatures []identity.KeySignature `msgpack:"g"`
	Command    *DerivedCommand         `msgpack:"c,omitempty"`
}

// DerivedCommand has the fields of a SendCommand that do not follow from its step.
type DerivedCommand struct {
	Request          []byte `msgpack:"q"` // a SendCommandV1
	Document         []byte `msgpack:"d"`
	Version          string `msgpack:"v"`
	ExecutionSeconds uint32 `msgpack:"x"`
}

// Digest returns the digest by which a step names its command.
func (c *DerivedCommand) Digest() fleet.Digest { return fleet.Sum(wire.MustMarshal(c)) }

// Check accepts the form.
func (c *DerivedCommand) Check() error { return c.Send("").checkDocument() }

// Send returns the command in the form that an operator would have sent, without a proof.
func (c *DerivedCommand) Send(id fleet.CommandID) *SendCommand {
	return &SendCommand{Authority: Authority{ID: string(id), Request: c.Request}, Document: c.Document, Version: c.Version, ExecutionSeconds: c.ExecutionSeconds}
}

// Kind is KindDerive.
func (*Derive) Kind() Kind { return KindDerive }

// Check accepts the form.
func (e *Derive) Check() error {
	if len(e.Signatures) > maxSignatures {
		return fleet.Errorf(fleet.Invalid, "%d signatures exceed the limit of %d", len(e.Signatures), maxSignatures)
	}
	for _, s := range e.Signatures {
		if len(s.Signature) != 64 {
			return fleet.Errorf(fleet.Invalid, "a signature has %d bytes", len(s.Signature))
		}
	}
	if e.Command != nil {
		if err := e.Command.Check(); err != nil {
			return err
		}
	}
	return CheckStamp(e.Stamp)
}

// Signal starts or stops an execution. Its request is a SignalV1.
type Signal struct{ Authority }

// Kind is KindSignal.
func (*Signal) Kind() Kind { return KindSignal }

// Check accepts the form.
func (e *Signal) Check() error { return e.check(false) }

// SignalV1 is the signed form of a fleet.SignalExecutionRequest.
type SignalV1 struct {
	Action       string `json:"Action"`
	Type         string `json:"Type,omitempty"`
	Name         string `json:"Name,omitempty"`
	Content      string `json:"Content,omitempty"`
	IgnoreFreeze bool   `json:"IgnoreFreeze,omitempty"`
	ExecutionId  string `json:"ExecutionId,omitempty"`
}

// ParseSignal reads the request of a Signal.
func ParseSignal(b []byte) (*SignalV1, error) { return parse[SignalV1](b) }

var windowNamePattern = regexp.MustCompile(`^[a-zA-Z0-9_.-]{1,128}$`)

func (r *SignalV1) check() error {
	switch *r {
	case SignalV1{Action: fleet.SignalStop, ExecutionId: r.ExecutionId}:
		if _, err := fleet.ParseCommandID(r.ExecutionId); err != nil {
			return invalidf(validation, "invalid ExecutionId %.64q: expected a lower-case UUID", r.ExecutionId)
		}
		return nil
	case SignalV1{Action: fleet.SignalStart, Type: fleet.WindowType, Name: r.Name, IgnoreFreeze: r.IgnoreFreeze},
		SignalV1{Action: fleet.SignalStart, Type: fleet.AssociationType, Name: r.Name}:
		return checkPattern("Name", r.Name, windowNamePattern, "1 to 128 letters, digits and _.-")
	case SignalV1{Action: fleet.SignalStart, Type: fleet.RolloutType, Content: r.Content}:
		return checkBytes("rollout", []byte(r.Content), MaxDocument)
	}
	return invalidf(validation, "expected the Action Start with the Name of a window or association or a rollout's Content, or Stop with an ExecutionId")
}
