package session

import (
	"errors"

	"fleet/node/protocol/sessionwire"
)

// Result describes a session that has ended.
type Result struct {
	Ending sessionwire.Ending

	// Code is the exit code of the last shell or command that exited: 128 + the signal
	// number if a signal ended it, and -1 if none exited before the session ended.
	Code   int
	Signal string // such as "TERM", or empty
}

// KillCause wraps a cancellation cause for Serve's context, so that the session kills all of its
// processes. Any other cause only hangs up the session.
func KillCause(cause error) error { return endError{cause, sessionwire.Killed} }

// ExpiryCause is like KillCause, but for a hangup with the ending Expired.
func ExpiryCause(cause error) error { return endError{cause, sessionwire.Expired} }

// CutOffCause is like KillCause, but for a hangup with the ending CutOff.
func CutOffCause(cause error) error { return endError{cause, sessionwire.CutOff} }

// endError is a cause that determines the Ending.
type endError struct {
	error
	ending sessionwire.Ending
}

func (e endError) Unwrap() error { return e.error }

// endingOf returns the Ending for the cause of a cancelled context.
func endingOf(cause error) sessionwire.Ending {
	if e, ok := errors.AsType[endError](cause); ok {
		return e.ending
	}
	return sessionwire.AgentStopped
}
