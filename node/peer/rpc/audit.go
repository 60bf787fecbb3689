package rpc

import (
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// NoteRequest sends the leader activities that the calling voter observed, to be added to the
// audit trail.
type NoteRequest struct {
	Notes []entry.Note `msgpack:"n"`
}

// Validate rejects notes that set a Condition. Only the leader may set one.
func (r *NoteRequest) Validate() error {
	if slices.ContainsFunc(r.Notes, func(n entry.Note) bool { return n.Condition != "" }) {
		return fleet.Errorf(fleet.Invalid, "only the leader reports conditions")
	}
	return nil
}

// AuditLinesRequest asks for one segment of the audit trail.
type AuditLinesRequest struct {
	Segment uint64 `msgpack:"s"`
}

// AuditLinesResponse holds the lines of that segment that the voter has, each with a line feed.
type AuditLinesResponse struct {
	Lines []byte `msgpack:"l"`
	Start uint64 `msgpack:"s"` // the first line that the voter keeps
}

// TestSinkRequest asks a voter to send a test event to a notification's sink.
type TestSinkRequest struct {
	Name string `msgpack:"n"`
	ID   string `msgpack:"i"` // event ID
}
