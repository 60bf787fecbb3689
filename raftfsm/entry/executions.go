package entry

// An execution is work that advances without an operator: a run of a maintenance window or runbook, a
// rollout, or a request for access. This file defines its two log entries:
//
//   - Signal carries an operator's request to start or stop an execution, or to answer one of its steps.
//   - Derive carries the execution's next state, called its record. No operator is present to sign
//     that, so each voter computes ("derives") the record from its own state, and signs the result.
//
// The fleet's trust.json lists the voters, and how many of their signatures a record needs.

import (
	"crypto/ed25519"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
)

// Limits of executions.
const (
	MaxRecord         = 176 << 10 // bytes of a Derived
	MaxDerivedCommand = 200 << 10 // bytes of a derived request and its document together
	MaxOpenRollouts   = 20        // per operator or lease
	MaxOpenRuns       = 100       // runbook runs and access requests, per operator or lease
	MaxOpen           = 2000      // open executions per fleet at which new runs and access requests are rejected
	MaxComment        = 1024      // bytes, in a signal

	// PromptDelivery is the delivery time, in seconds, of a step that does not wait for offline hosts.
	PromptDelivery = 60

	// DerivedLife is the maximum difference between the timestamps of a Derive entry and its
	// signed record.
	DerivedLife = 2 * time.Minute

	// For each window, the newest KeptRuns executions that started and KeptNonRuns that did not
	// are retained. Executions of rollouts and removed windows are retained for at most KeptFor.
	KeptRuns    = 50
	KeptNonRuns = 20

	// KeptRollouts replaces KeptRuns for each operator's rollouts from Level9, where every patch installation is one.
	KeptRollouts = 1000

	// KeptChildren limits the total child runs of finished steps, which are otherwise retained as
	// long as their parent.
	KeptChildren = 5000

	recordFormat  = 1
	maxSignatures = 5
)

// Derived is the record that voters sign to advance an execution. It holds the whole execution, so
// only the newest is needed to verify a snapshot.
type Derived struct {
	Format uint8    `msgpack:"v"`
	Fleet  fleet.ID `msgpack:"f"`

	// Epoch and TrustVersion name the trust.json that lists the signers.
	Epoch        uint32 `msgpack:"te"`
	TrustVersion uint32 `msgpack:"tv"`

	Stamp int64  `msgpack:"s"` // fleet time
	Index uint64 `msgpack:"i"` // every signer had applied the log this far

	Execution fleet.Execution `msgpack:"e"`

	// Offline lists, in ascending order, the indexes of the new command's offline targets, which
	// finish immediately.
	Offline []uint32 `msgpack:"o,omitempty"`

	Effect *fleet.Digest `msgpack:"x,omitempty"` // digest of the signed statement in Derive.Effect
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
		return nil, fleet.Errorf(fleet.Invalid,
			"the record of an execution has format %d; this release supports format %d", d.Format, recordFormat)
	}
	if _, err := fleet.ParseCommandID(d.Execution.ID); err != nil || d.Execution.Sequence == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the record of an execution has no valid ID or sequence number")
	}
	return d, CheckStamp(d.Stamp)
}

// Derive advances an execution, and sends at most one command: that of its last step. Effect is a
// change to the fleet's state that the execution makes, such as setting a label or a parameter.
type Derive struct {
	Stamp      int64                   `msgpack:"s"`
	Record     []byte                  `msgpack:"r"` // a Derived
	Signatures []identity.KeySignature `msgpack:"g"`
	Command    *DerivedCommand         `msgpack:"c,omitempty"`
	Effect     *DerivedEffect          `msgpack:"x,omitempty"`
}

// DerivedCommand holds the fields of a SendCommand that cannot be computed from the execution step.
type DerivedCommand struct {
	Request          []byte `msgpack:"q"` // a SendCommandV1
	Document         []byte `msgpack:"d"`
	Version          string `msgpack:"v"`
	ExecutionSeconds uint32 `msgpack:"x"`
}

// Digest returns the digest by which a step names its command.
func (c *DerivedCommand) Digest() fleet.Digest { return fleet.Sum(wire.MustMarshal(c)) }

// Check validates the document's fields, which does not require a command ID.
func (c *DerivedCommand) Check() error {
	const noID = ""
	return c.Send(noID).checkDocument()
}

// Send returns the command in the form that an operator would have sent, without a proof.
func (c *DerivedCommand) Send(id fleet.CommandID) *SendCommand {
	return &SendCommand{
		Authority:        Authority{ID: string(id), Request: c.Request},
		Document:         c.Document,
		Version:          c.Version,
		ExecutionSeconds: c.ExecutionSeconds,
	}
}

// Kind returns KindDerive.
func (*Derive) Kind() Kind { return KindDerive }

// Check validates the fields.
func (d *Derive) Check() error {
	if err := checkSignatures(d.Signatures); err != nil {
		return err
	}
	if d.Command != nil {
		if err := d.Command.Check(); err != nil {
			return err
		}
	}
	return CheckStamp(d.Stamp)
}

func checkSignatures(signatures []identity.KeySignature) error {
	if len(signatures) > maxSignatures {
		return fleet.Errorf(fleet.Invalid, "%d signatures exceed the limit of %d", len(signatures), maxSignatures)
	}
	for _, s := range signatures {
		if len(s.Signature) != ed25519.SignatureSize {
			return fleet.Errorf(fleet.Invalid, "a signature has %d bytes", len(s.Signature))
		}
	}
	return nil
}

// Signal starts, stops or answers an execution. Its request is a SignalV1.
type Signal struct{ Authority }

// Kind returns KindSignal.
func (*Signal) Kind() Kind { return KindSignal }

// Check validates the fields.
func (s *Signal) Check() error { return s.check(withoutID) }

// SignalV1 is the signed form of a fleet.SignalExecutionRequest.
type SignalV1 struct {
	Action       string `json:"Action"`
	Type         string `json:"Type,omitempty"`
	Name         string `json:"Name,omitempty"`
	Content      string `json:"Content,omitempty"`
	IgnoreFreeze bool   `json:"IgnoreFreeze,omitempty"`
	Version      uint32 `json:"Version,omitempty"`
	Role         string `json:"Role,omitempty"`
	Comment      string `json:"Comment,omitempty"`
	ExecutionId  string `json:"ExecutionId,omitempty"`
	Step         int    `json:"Step,omitempty"`
	SHA256       string `json:"SHA256,omitempty"`

	// PackedInstanceIds adds a target to the window of a rollout: the result of PackIDs, in base64.
	// It needs Level6.
	PackedInstanceIds string `json:"PackedInstanceIds,omitempty"`
}

// ParseSignal reads the request of a Signal.
func ParseSignal(b []byte) (*SignalV1, error) { return parse[SignalV1](b) }

var windowNamePattern = lazyregexp.New(`^[a-zA-Z0-9_.-]{1,128}$`)

func (r *SignalV1) check() error {
	switch {
	case len(r.Comment) > MaxComment:
		return invalidf(validation, "a reason or comment of %d bytes exceeds the limit of %d", len(r.Comment), MaxComment)
	case r.Action == fleet.SignalStart:
		return r.checkStart()
	}

	// Copy the fields that the action allows. If the copy differs from r, then r sets another field.
	allowed := SignalV1{Action: r.Action, ExecutionId: r.ExecutionId}
	knownAction := true
	switch r.Action {
	case fleet.SignalStop, fleet.SignalForceStop:
		// These have no further fields.
	case fleet.SignalDeny, fleet.SignalResume:
		allowed.Step = r.Step
		allowed.Comment = r.Comment
	case fleet.SignalApprove:
		allowed.Step = r.Step
		allowed.Comment = r.Comment
		allowed.SHA256 = r.SHA256
	default:
		knownAction = false
	}
	if !knownAction || *r != allowed {
		return invalidf(validation,
			"invalid signal: Action must be Start, Stop, Approve, Deny or Resume, with only the fields that apply to that action")
	}

	if r.Action == fleet.SignalApprove {
		if _, err := fleet.ParseDigest(r.SHA256); err != nil {
			return invalidf(validation, "an approval requires the SHA256 of its subject")
		}
	}
	if _, err := fleet.ParseCommandID(r.ExecutionId); err != nil {
		return invalidf(validation, "invalid ExecutionId %.64q: expected a lower-case UUID", r.ExecutionId)
	}
	return nil
}

// checkRole validates the role that a signal requests, and the reason for it.
func (r *SignalV1) checkRole() error {
	requestsRole := r.Role != "" || r.Comment != "" || r.Type == fleet.AccessType
	if !requestsRole {
		return nil
	}

	if err := policy.CheckName(r.Role); err != nil {
		return err
	}
	if strings.TrimSpace(r.Comment) == "" {
		return invalidf(validation, "a request for role %s requires a reason", r.Role)
	}
	return nil
}

// checkStart validates a signal that starts an execution.
func (r *SignalV1) checkStart() error {
	if !r.hasOnlyStartFields() {
		return invalidf(validation,
			"expected the Name of a window, association or runbook, or the Content of a rollout or a request for access")
	}

	switch r.Type {
	case fleet.WindowType, fleet.AssociationType:
		return r.checkName()
	case fleet.RunbookType:
		if err := r.checkName(); err != nil {
			return err
		}
		return r.checkContentAndRole()
	case fleet.RolloutType:
		if err := r.checkContentAndRole(); err != nil {
			return err
		}
		_, err := r.Hosts()
		return err
	default: // fleet.AccessType
		return r.checkContentAndRole()
	}
}

// hasOnlyStartFields reports whether r has a known Type, and sets only the fields that apply to
// starting an execution of that type. It copies those fields, and compares the copy with r.
func (r *SignalV1) hasOnlyStartFields() bool {
	var allowed SignalV1
	switch r.Type {
	case fleet.WindowType:
		allowed = SignalV1{Name: r.Name, IgnoreFreeze: r.IgnoreFreeze}
	case fleet.AssociationType:
		allowed = SignalV1{Name: r.Name}
	case fleet.RunbookType:
		allowed = SignalV1{Content: r.Content, Role: r.Role, Comment: r.Comment, Name: r.Name, Version: r.Version}
	case fleet.RolloutType:
		allowed = SignalV1{Content: r.Content, Role: r.Role, Comment: r.Comment, PackedInstanceIds: r.PackedInstanceIds}
	case fleet.AccessType:
		allowed = SignalV1{Content: r.Content, Role: r.Role, Comment: r.Comment}
	default:
		return false
	}

	allowed.Action = r.Action
	allowed.Type = r.Type
	return *r == allowed
}

func (r *SignalV1) checkName() error {
	return checkPattern("Name", r.Name, windowNamePattern(), "1 to 128 letters, digits and _.-")
}

func (r *SignalV1) checkContentAndRole() error {
	limit := MaxDocument
	if r.Type == fleet.RolloutType {
		limit = window.MaxRolloutContent
	}
	if err := r.checkContent(limit); err != nil {
		return err
	}
	return r.checkRole()
}

func (r *SignalV1) checkContent(limit int) error {
	return checkBytes(strings.ToLower(r.Type), []byte(r.Content), limit)
}

// CheckContentAt rejects content that is too large for a feature level, with the error of that level's release.
func (r *SignalV1) CheckContentAt(level uint32) error {
	if level >= Level9 || len(r.Content) <= MaxDocument {
		return nil
	}
	return r.checkContent(MaxDocument)
}
