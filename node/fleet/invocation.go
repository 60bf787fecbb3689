package fleet

// This file has the stored state of a command on one host. Without rate control, it goes from Pending
// through InProgress to a final state. A command with rate control is "staged": each host receives it,
// and then waits until it is "released" into a concurrency slot.

import "fmt"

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

	// These need feature level 8; use Has and Remark. Signature covers them.
	ReasonCodes []ReasonCode `msgpack:"rc,omitempty"`
	PatchRemark *PatchRemark `msgpack:"pr,omitempty"`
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
