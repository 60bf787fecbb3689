// Package recordings stores session recordings. They are encrypted on the host for the
// auditors only, and streamed to two voters during the session.
//
// The host encrypts each chunk to the auditors' age keys and sends it to a voter, which
// replicates it to a second voter before acknowledging. Slow delivery blocks the session's
// output, and the session ends if no voter accepts a chunk. A user who gains root can
// therefore stop the recording, and with it the session, but cannot erase what was recorded.
//
// A voter stores each session in one file, with the chunks in order and without duplicates. If
// a host switches voters, each has part of the recording, and readers merge the parts. Files
// are deleted after Retention.
//
// Two voters also store a summary of each session (index.go), which hosts deliver through a
// Spool. It makes a recording findable after its command has been pruned, and is the only
// record that voters have of an emergency session.
package recordings

import "time"

const (
	// Retention is how long a recording is kept.
	Retention = 365 * 24 * time.Hour

	maxLength = 1 << 30 // bytes per recording
)
