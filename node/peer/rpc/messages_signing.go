package rpc

// The leader collects the other voters' signatures with these messages. For a ticket, which
// authorizes hosts to run a command, and for the record of an execution, the leader sends only the
// inputs. Each voter builds the data to sign from its own copy of the state.

import "fleet/node/fleet"

// CoSignRequest asks a voter to sign a command's ticket from its own state.
type CoSignRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`

	// Mint selects the ticket. A command can need several over time, and each is authorized by
	// a numbered log entry, called a mint.
	Mint uint32 `msgpack:"m"`

	Index uint64 `msgpack:"i"` // log index that the voter must apply first
}

// Validate checks the command ID.
func (r *CoSignRequest) Validate() error { return checkCommand(r.Command) }

// CoSignResponse is the voter's signature.
type CoSignResponse struct {
	Signature []byte `msgpack:"s"` // ticket.Signature, 72 bytes
}

const ticketSignatureBytes = 72

// Validate checks the size.
func (r *CoSignResponse) Validate() error {
	if len(r.Signature) != ticketSignatureBytes {
		return fleet.Errorf(fleet.Invalid, "ticket signature has %d bytes, expected 72", len(r.Signature))
	}
	return nil
}

// MaxObstacle limits DeriveRequest.Obstacle, in bytes.
const MaxObstacle = 200

// DeriveRequest asks a voter to compute and sign the next record of an execution, which is one run
// of a maintenance window, association or runbook. It carries the leader's clocks and observations,
// so that all voters compute the same record. Its fields are those of node/command/engine.Input.
type DeriveRequest struct {
	Execution   string `msgpack:"e,omitempty"` // the open execution to advance
	Window      string `msgpack:"w,omitempty"` // the window whose next scheduled run to record
	Association string `msgpack:"a,omitempty"` // the association to roll out or run

	Time    int64          `msgpack:"t"` // the wall clock in Unix nanoseconds, which drives schedules
	Stamp   int64          `msgpack:"s"` // the fleet's shared clock, which drives commands and permissions
	Index   uint64         `msgpack:"i"` // a log index that the voter's state must include
	Offline []fleet.NodeID `msgpack:"o,omitempty"`

	// Doubtful identifies the invocations within the execution whose results the leader cannot rely
	// on: patch commands that may have failed despite reporting success, and those with lost output.
	Doubtful []uint32 `msgpack:"d,omitempty"`

	Obstacle string    `msgpack:"b,omitempty"` // why the leader's earlier attempts failed
	Parent   string    `msgpack:"p,omitempty"` // the execution whose next child run to start
	Event    *EventKey `msgpack:"v,omitempty"` // the event for which to start a runbook

	// A task with the parameter Like copies the package versions of some reference hosts. Unlike has
	// "TASK REASON" for each task whose reference hosts are unusable.
	Unlike []string `msgpack:"u,omitempty"`

	// Repeat asks for the unchanged record of Execution, before a change of voters.
	Repeat bool `msgpack:"r,omitempty"`
}

// EventKey names an event that triggers a runbook. Each voter reads it from its own audit trail.
type EventKey struct {
	Runbook string `msgpack:"r"`
	Line    uint64 `msgpack:"l"`
	Index   uint32 `msgpack:"i"` // index among the line's events that the runbook's owner may read
}

// Validate requires exactly one of Execution, Window, Association, Parent and Event, and
// limits the size of Obstacle.
func (r *DeriveRequest) Validate() error {
	subjects := 0
	for _, name := range []string{r.Execution, r.Window, r.Association, r.Parent} {
		if name != "" {
			subjects++
		}
	}
	if r.Event != nil {
		subjects++
	}

	if subjects != 1 || len(r.Obstacle) > MaxObstacle {
		return fleet.Errorf(fleet.Invalid, "invalid derive request: expected exactly one of Execution, Window, Association, Parent and Event, and an Obstacle of at most %d bytes", MaxObstacle)
	}
	return nil
}

// DeriveResponse is the voter's signature over the record that it derived.
type DeriveResponse struct {
	Signature []byte `msgpack:"s"`
	Effect    []byte `msgpack:"x,omitempty"` // signature over the record's effect, if it has one
}

// SecretKeyMessage is a secret key with signatures (identity.ParseSecretKey). The leader sets
// Key to request a signature, and leaves it empty to request a key.
type SecretKeyMessage struct {
	Key []byte `msgpack:"k,omitempty"`
}
