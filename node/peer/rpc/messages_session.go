package rpc

// These messages support interactive sessions. They connect a client to a host through a voter, and
// carry the recordings and summaries of sessions. A field named Sealed holds an encrypted piece of a
// recording.

import (
	"crypto/ed25519"
	"time"

	"fleet/node/fleet"
)

// MeetRequest asks a host to open a connection (transport.Return) to a quorum member, which
// proxies an operator's client over it.
type MeetRequest struct {
	At    fleet.NodeID `msgpack:"a"` // the quorum member to connect to, which may not be the caller
	Token [16]byte     `msgpack:"t"` // the first bytes on that connection

	Source string `msgpack:"s,omitempty"` // the client's IP:PORT as the quorum host sees it
}

// Validate checks the ID.
func (r *MeetRequest) Validate() error { return checkNode(r.At) }

// RecordRequest uploads a chunk of a session recording.
type RecordRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	N       uint32          `msgpack:"n"` // chunk number, from 0
	Sealed  []byte          `msgpack:"s"`

	// Held asks whether a personal account may keep its processes and groups. They can outlast the
	// session's command, so the host names the access itself.
	Held *HeldAccess `msgpack:"h,omitempty"`
}

// Signer is the operator or lease on whose access a session depends.
type Signer struct {
	Name fleet.OperatorName `msgpack:"n"`
	Key  fleet.KeyID        `msgpack:"k"`
}

// HeldAccess is what a session gave a personal account.
type HeldAccess struct {
	Signer Signer             `msgpack:"s"` // from the latest RecordResponse
	Grant  fleet.AccountGrant `msgpack:"g"`
}

// Validate checks the ID and the size.
func (r *RecordRequest) Validate() error {
	if _, err := fleet.ParseCommandID(string(r.Command)); err != nil {
		return err
	}
	return checkSizes(size{"piece", len(r.Sealed), maxRecordingBytes})
}

// RecordResponse tells a host when the access of a session's operator expires. Voters up to
// 0.3.0 leave it empty.
type RecordResponse struct {
	Left  time.Duration `msgpack:"l,omitempty"` // 0 if it does not expire
	Kill  bool          `msgpack:"k,omitempty"` // expiry kills the session's processes
	Login bool          `msgpack:"g,omitempty"` // logging in again renews the access

	Personal *fleet.AccountGrant `msgpack:"p,omitempty"` // the host must compare its digest with the ticket

	// Signer accompanies Personal. It changes when a later login continues an expired one.
	Signer *Signer `msgpack:"s,omitempty"`
}

// MaxGroupUses limits the items of a GroupUseReport.
const MaxGroupUses = 8

// GroupUseReport tells a voter who could use the groups of a personal account, for the audit trail.
// Repeating it only repeats the lines.
type GroupUseReport struct {
	Uses []GroupUse `msgpack:"u"`
}

// GroupUse is a session, or the background jobs that it left, with groups that it can use.
type GroupUse struct {
	Session fleet.CommandID `msgpack:"c"`
	Signer  Signer          `msgpack:"s"`
	Jobs    bool            `msgpack:"j,omitempty"` // it is about background jobs, not the session itself
	From    HeldAccess      `msgpack:"f"`           // the access that gives the groups

	Ended bool          `msgpack:"e,omitempty"`
	Ago   time.Duration `msgpack:"a,omitempty"` // how long the report has been waiting
}

// Validate checks the IDs and the number of items.
func (r *GroupUseReport) Validate() error {
	for _, use := range r.Uses {
		if _, err := fleet.ParseCommandID(string(use.Session)); err != nil {
			return err
		}
	}
	return checkSizes(size{"uses", len(r.Uses), MaxGroupUses})
}

// RecordHead is the stream header that identifies the recording to read.
type RecordHead struct {
	Command fleet.CommandID `msgpack:"c"`
}

// SessionReport carries the summary of a session or, if Sealed is set, a piece of an
// emergency session's recording. It is safe to repeat.
type SessionReport struct {
	Summary fleet.SessionSummary `msgpack:"m"`

	// The root key's authorization of an emergency session; see identity.Emergency.
	Binding   [32]byte `msgpack:"b"`
	Signature []byte   `msgpack:"g,omitempty"`

	N      uint32 `msgpack:"n,omitempty"`
	Sealed []byte `msgpack:"s,omitempty"`

	// These are for the audit trail. Voters of release 0.6.0 ignore them.
	Commands        []SessionCommand `msgpack:"c,omitempty"` // those that no voter has confirmed, oldest first
	OmittedCommands int              `msgpack:"o,omitempty"` // how many were over a limit
}

// Limits of the commands that are audited for one session.
const (
	MaxSessionCommands = 1000
	MaxSessionCommand  = 4 << 10 // bytes
)

// SessionCommand is a command that the client of a session asked for.
type SessionCommand struct {
	Number int           `msgpack:"n"` // counts the commands of the session from 1
	Line   string        `msgpack:"l"`
	After  time.Duration `msgpack:"a,omitempty"` // since the session began
}

// Validate checks the summary and the sizes.
func (r *SessionReport) Validate() error {
	if err := r.Summary.Validate(); err != nil {
		return err
	}
	for _, c := range r.Commands {
		if c.Number < 1 || c.Number > MaxSessionCommands || len(c.Line) > MaxSessionCommand || c.After < 0 {
			return fleet.Errorf(fleet.Invalid, "a command of the session has an invalid number, size or time")
		}
	}
	return checkSizes(size{"signature", len(r.Signature), ed25519.SignatureSize}, size{"piece", len(r.Sealed), maxRecordingBytes})
}

// SessionsRequest asks a voter for one page of its session summaries.
type SessionsRequest struct {
	Query fleet.ListSessionSummariesRequest `msgpack:"q"`
}

// SessionsResponse is one page of session summaries.
type SessionsResponse struct {
	Sessions []fleet.SessionSummary `msgpack:"s"`
}

// Validate checks the summaries and their number.
func (r *SessionsResponse) Validate() error {
	for i := range r.Sessions {
		if err := r.Sessions[i].Validate(); err != nil {
			return err
		}
	}
	return checkSizes(size{"sessions", len(r.Sessions), fleet.MaxSessionsPage})
}
