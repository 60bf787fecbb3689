package fleet

import (
	"fmt"
	"slices"
)

// Node is the committed record of an enrolled host.
type Node struct {
	ID   NodeID    `msgpack:"i"`
	Name string    `msgpack:"n"` // initially chosen at enrollment; not unique
	Key  PublicKey `msgpack:"k"` // agent key; ID is derived from it

	// Address is the "host:port" at which the host is reachable. The host signs changes to it, and
	// AddressEpoch (Unix seconds) orders them.
	Address      string `msgpack:"a"`
	AddressEpoch uint32 `msgpack:"ae"`

	// Labels are set by operators or by the activation, and are the only attributes that selectors
	// match. Nil when there are none.
	Labels map[string]string `msgpack:"l,omitempty"`

	Activation ActivationID `msgpack:"x,omitempty"`  // empty for the first host
	Replaces   NodeID       `msgpack:"rp,omitempty"` // the host that this one replaced at enrollment, if any
	Enrolled   int64        `msgpack:"e"`            // log timestamp
	Index      uint64       `msgpack:"ix"`           // log index of the last change
}

// Removal is the committed record of a host that is no longer in the fleet. It is kept
// forever, so that the host's key and ID are never accepted again.
type Removal struct {
	Node     Node         `msgpack:"n"`           // the node's record at the time of removal
	At       int64        `msgpack:"t"`           // log timestamp
	Operator OperatorName `msgpack:"o,omitempty"` // the operator who removed the host; empty if it left voluntarily

	// ReplacedBy is the host that replaced this one, using an activation created by Operator;
	// empty if there is none.
	ReplacedBy NodeID `msgpack:"rb,omitempty"`

	Index uint64 `msgpack:"ix"` // log index of the removal
}

// Operator is the committed record of a person or program that may sign requests.
type Operator struct {
	Name OperatorName `msgpack:"n"`
	Keys []PublicKey  `msgpack:"k"`

	// May names the entry kinds that the operator's signature is accepted for,
	// by operation name ("SendCommand"); the single word "*" is all of them.
	May []string `msgpack:"m"`

	Created int64 `msgpack:"c"`

	// The remaining fields are derived from the appointments in the log, and are not stored.

	Until int64   `msgpack:"-"` // when the permissions expire, in Unix nanoseconds; 0 means never
	Past  []Grant `msgpack:"-"` // earlier permissions, oldest first, for verifying requests signed at the time

	// Roles is the alternative to May. If Roles is set, May is empty, or "*" if the roles include admin.
	Roles []string `msgpack:"-"`

	Held   []HeldRole   `msgpack:"-"` // Roles with their rules; set only by the lookups that return a principal
	Parent OperatorName `msgpack:"-"` // set if this is a lease: the operator who issued it

	Login *Login `msgpack:"-"` // set if this is the lease of a person who logged in

	EndsWithParent bool `msgpack:"-"` // Until was capped at the parent operator's expiry

	Creator OperatorName `msgpack:"-"` // set if this is the lease of a service account: who first issued it
}

// Limited reports whether an operator's permissions, including reads, come only from roles.
func (o *Operator) Limited() bool { return len(o.May) == 0 }

// Service reports whether an operator is a service account, which has no key.
func (o *Operator) Service() bool { return len(o.Keys) == 0 }

// HasKey reports whether a key belongs to an operator.
func (o *Operator) HasKey(key KeyID) bool {
	return slices.ContainsFunc(o.Keys, func(k PublicKey) bool { return k.ID() == key })
}

// Grant is a set of permissions that an operator held before a change.
type Grant struct {
	May     []string
	Roles   []string
	Until   int64
	Changed int64 // log timestamp
}

// Over reports whether an operator's permissions have expired.
func (o *Operator) Over(now int64) bool { return o.Until != 0 && now >= o.Until }

// Activation is the committed record of a permission to enroll hosts.
type Activation struct {
	ID          ActivationID      `msgpack:"i"`
	Key         PublicKey         `msgpack:"k"` // derived from the activation code, which is never transmitted
	Limit       uint32            `msgpack:"l"` // maximum number of enrollments, 1 to 1000
	Used        uint32            `msgpack:"u"` // enrollments so far
	Expires     int64             `msgpack:"e"`
	Labels      map[string]string `msgpack:"t,omitempty"` // given to each host
	DefaultName string            `msgpack:"d,omitempty"` // for hosts that give no name
	Description string            `msgpack:"s,omitempty"`
	Operator    OperatorName      `msgpack:"o"`
	Created     int64             `msgpack:"c"`
	Replaces    NodeID            `msgpack:"r,omitempty"` // the host that the enrolling host replaces, if any
}

// Target is one selector of a command, as SSM's: Key is "InstanceIds" (or
// "*" among its values for all), "tag:K" or "tag-key". Selectors are joined by
// AND, the values of one by OR.
type Target struct {
	Key    string   `msgpack:"k" json:"Key"`
	Values []string `msgpack:"v" json:"Values"`
}

// SavedTarget is a named selection of nodes: a node set, label selectors, or the intersection of both.
type SavedTarget struct {
	Name        TargetName   `msgpack:"n"`
	Description string       `msgpack:"d,omitempty"`
	NodeSet     string       `msgpack:"s,omitempty"` // in the syntax of node/spec/nodeset
	Selectors   []Target     `msgpack:"t,omitempty"` // labels
	Operator    OperatorName `msgpack:"o"`
	Modified    int64        `msgpack:"m"` // log timestamp
}

// BackupSchedule specifies when each voter backs up the committed state to a local directory.
type BackupSchedule struct {
	Name       ScheduleName `msgpack:"n"`
	Schedule   string       `msgpack:"s"`           // in the syntax of node/spec/schedule
	Timezone   string       `msgpack:"z,omitempty"` // IANA name; empty means UTC
	Directory  string       `msgpack:"d"`
	Keep       int          `msgpack:"k"` // number of backups that each voter retains
	Recipients []string     `msgpack:"r"` // age public keys that backups are encrypted to
	Operator   OperatorName `msgpack:"o"`
	Modified   int64        `msgpack:"m"`           // log timestamp
	Owner      OperatorName `msgpack:"w,omitempty"` // a service account; empty if Operator owns it
	Audit      bool         `msgpack:"a,omitempty"` // backups include the audit trail
	Keys       bool         `msgpack:"y,omitempty"` // backups include the voter's host identity
}

// VoterMark records the progress of a voter's log: it had stored entry Index while in Term.
// Zero values mean unknown.
type VoterMark struct {
	Node  NodeID `msgpack:"n"`
	Term  uint64 `msgpack:"t"`
	Index uint64 `msgpack:"i"`
}

// Mint is the latest authorization to sign a ticket for a command.
type Mint struct {
	N         uint32 `msgpack:"n"` // sequence number, starting at 1
	NotBefore int64  `msgpack:"b"` // log timestamp of this authorization
}

// Command is the committed record of a command. The per-target records are stored separately
// in shards (see Invocation).
type Command struct {
	ID       CommandID    `msgpack:"i"`
	Attempt  uint32       `msgpack:"a"` // 1; a deliberate retry is a new attempt
	Operator OperatorName `msgpack:"o"`
	Request  Digest       `msgpack:"q"` // digest of the signed request

	DocumentName    string `msgpack:"dn"`
	DocumentVersion string `msgpack:"dv"`
	Document        Digest `msgpack:"dd"` // digest of the document's content

	Parameters       []byte `msgpack:"p"` // canonical msgpack of map[string][]string
	ParametersDigest Digest `msgpack:"pd"`
	RunAs            string `msgpack:"u,omitempty"` // "" is root (SYSTEM)
	Comment          string `msgpack:"s,omitempty"`

	Selectors []Target `msgpack:"ts,omitempty"` // as requested; empty if targets were given by ID
	Targets   []NodeID `msgpack:"t"`            // resolved and sorted; Invocation.Index refers to this slice

	Created          int64  `msgpack:"c"`  // log timestamp
	DeliverySeconds  uint32 `msgpack:"ds"` // delivery timeout; see OnlineBy
	ExecutionSeconds uint32 `msgpack:"es"` // total timeout for all steps
	NotAfter         int64  `msgpack:"na"` // start deadline: ReachBy, or later under rate control
	Expires          int64  `msgpack:"e"`  // NotAfter + ExecutionSeconds + ExpiryGrace

	// ExtendedTo is the delivery deadline for online hosts if fleet was late, or else 0; from feature level 7.
	ExtendedTo int64 `msgpack:"et,omitempty"`

	// MaxConcurrency and MaxErrors are a number or "N%" of the targets: see Limits.
	MaxConcurrency string `msgpack:"mc"`
	MaxErrors      string `msgpack:"me"`

	Mint   Mint     `msgpack:"m"`
	Counts []uint32 `msgpack:"n"`            // number of targets in each InvocationState
	Silent uint32   `msgpack:"sl,omitempty"` // number of released targets that ended without a result from the host
	Ended  int64    `msgpack:"z"`            // log timestamp; 0 while open
	Index  uint64   `msgpack:"ix"`

	History *History `msgpack:"h,omitempty"` // the archived invocations; nil while they are still in the state

	Notify []string `msgpack:"nf,omitempty"` // the notifications that report its end

	ServiceRole string `msgpack:"sr,omitempty"` // only returned to SSM clients

	Destinations string `msgpack:"dst,omitempty"` // notification.Destinations in JSON; from feature level 6

	PatchRun *PatchRunPart `msgpack:"pr,omitempty"` // nil if the request has none; read it with patchwire.PositionOf

	Personal *AccountGrant `msgpack:"pa,omitempty"` // set for a session whose RunAs is Personal; from feature level 7

	Execution string `msgpack:"x,omitempty"`  // ID of the execution that sent the command; Operator is then the execution's owner
	Turns     bool   `msgpack:"tu,omitempty"` // see ExecutionStep.Turns
}

// History identifies the blob, stored on quorum members, with a finished command's archived
// invocations.
type History struct {
	Digest Digest `msgpack:"d"`
	Size   uint32 `msgpack:"s"`
}

// Open reports whether any target has not reached a final state.
func (c *Command) Open() bool { return c.Ended == 0 }

// Count returns the number of targets in any of the given states.
func (c *Command) Count(states ...InvocationState) (n int) {
	for _, s := range states {
		if int(s) < len(c.Counts) {
			n += int(c.Counts[s])
		}
	}
	return n
}

// Unfinished is how many targets are not in a final state.
func (c *Command) Unfinished() int {
	return c.Count(Pending, InProgress, CancelPending, CancelInProgress, Staged, Released)
}

// Cancelled reports whether every target that has not ended is cancelled: no
// host may start it any more.
func (c *Command) Cancelled() bool {
	return c.Count(Pending, InProgress, Staged, Released) == 0 && c.Count(CancelPending, CancelInProgress) > 0
}

// Invocation is one command on one node: the row of one target.
type Invocation struct {
	Index      uint32          `msgpack:"i"` // index into Command.Targets
	State      InvocationState `msgpack:"s"`
	Code       int32           `msgpack:"c"`           // exit code; -1 before a step ran
	Started    int64           `msgpack:"b,omitempty"` // by the host's clock
	Ended      int64           `msgpack:"e,omitempty"` // by the host's clock
	Detail     Digest          `msgpack:"d"`           // digest of the detail blob (node/command/runcmd); zero if there is none
	DetailSize uint32          `msgpack:"z,omitempty"`
	Reason     string          `msgpack:"r,omitempty"` // human-readable, at most 256 bytes
	Signature  []byte          `msgpack:"g,omitempty"` // the host's signature over the result; empty if the quorum set the state
	Decided    uint64          `msgpack:"x,omitempty"` // log index of the final state
	Released   int64           `msgpack:"l,omitempty"` // when the target was released; 0 while it waits, or if the command is not staged
}

// ShardSize is how many invocations are sent and stored together.
const ShardSize = 256

// InvocationState is the state of one target. Each maps to a pair of SSM's Status and StatusDetails.
type InvocationState uint8

// States of an invocation. The numbers are stored and sent: append only.
const (
	Pending           InvocationState = 0 // not known to have reached the host
	InProgress        InvocationState = 1 // the host accepted the command or, if it is staged, started it
	Success           InvocationState = 2
	Failed            InvocationState = 3
	ExecutionTimedOut InvocationState = 4
	DeliveryTimedOut  InvocationState = 5 // the start deadline passed, or the host never reported a result
	Cancelled         InvocationState = 6
	Undeliverable     InvocationState = 7 // the host refused it before start; not an error of the command
	Interrupted       InvocationState = 8 // the host died between start and end; it is not run again
	Terminated        InvocationState = 9 // never released, because MaxErrors was exceeded
	InvalidPlatform   InvocationState = 10

	// Canceled by an operator, with no result yet. The previous state is preserved, because it
	// determines how long the host may still be running the command.
	CancelPending    InvocationState = 11 // canceled while Pending or Staged
	CancelInProgress InvocationState = 12 // canceled while InProgress or Released

	// States of a staged command between Pending and InProgress.
	Staged   InvocationState = 13 // the host has the command and is waiting to be released
	Released InvocationState = 14 // the host may start, but has not reported doing so
)

var states = map[InvocationState]struct{ status, details string }{
	Pending:           {"Pending", "Pending"},
	InProgress:        {"InProgress", "InProgress"},
	Success:           {"Success", "Success"},
	Failed:            {"Failed", "Failed"},
	ExecutionTimedOut: {"TimedOut", "ExecutionTimedOut"},
	DeliveryTimedOut:  {"TimedOut", "DeliveryTimedOut"},
	Cancelled:         {"Cancelled", "Cancelled"},
	Undeliverable:     {"Failed", "Undeliverable"},
	Interrupted:       {"Failed", "Interrupted"},
	Terminated:        {"Failed", "Terminated"},
	InvalidPlatform:   {"Failed", "InvalidPlatform"},
	CancelPending:     {"Cancelling", "Cancelling"},
	CancelInProgress:  {"Cancelling", "Cancelling"},
	Staged:            {"Pending", "Staged"},
	Released:          {"InProgress", "Released"},
}

// Status is SSM's CommandInvocationStatus.
func (s InvocationState) Status() string { return states[s].status }

// Details is SSM's StatusDetails; "Interrupted", "Staged" and "Released" are fleet extensions.
func (s InvocationState) Details() string { return states[s].details }

func (s InvocationState) String() string {
	if known, ok := states[s]; ok {
		return known.details
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// Valid reports whether s is one of the states above.
func (s InvocationState) Valid() bool { _, ok := states[s]; return ok }

// Final reports whether a row in this state never changes again.
func (s InvocationState) Final() bool {
	switch s {
	case Pending, InProgress, CancelPending, CancelInProgress, Staged, Released:
		return false
	}
	return true
}

// Holds reports whether the host may be running the command, and so occupies a concurrency slot.
func (s InvocationState) Holds() bool {
	return s == Released || s == InProgress || s == CancelInProgress
}

// Cancelling reports whether the invocation was canceled and has not ended yet.
func (s InvocationState) Cancelling() bool { return s == CancelPending || s == CancelInProgress }

// Cancel returns the state after an operator cancels the invocation. Final states do not change.
func (s InvocationState) Cancel() InvocationState {
	switch s {
	case Pending, Staged:
		return CancelPending
	case InProgress, Released:
		return CancelInProgress
	}
	return s
}

// IsError reports whether the state counts as an error of the command
// (SSM: Failed and ExecutionTimedOut; a command cut off by a crash failed too).
func (s InvocationState) IsError() bool {
	return s == Failed || s == ExecutionTimedOut || s == Interrupted
}
