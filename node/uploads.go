package node

import (
	"context"
	"io"

	"fleet/node/feature/uploads"
	"fleet/node/fleet"
)

var _ uploads.Host = quorumHalf{}

// History returns the archived rows of a finished command. They must not be changed.
func (m *member) History(ctx context.Context, c *fleet.Command) ([]fleet.Invocation, error) {
	return m.control.History(ctx, c)
}

// Sessions returns one page of the session summaries of all voters.
func (m *member) Sessions(ctx context.Context, q *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error) {
	return m.recordings.List(ctx, q)
}

// CompleteRecording writes the encrypted recording of a session, unless unreachable voters
// may have more of it.
func (m *member) CompleteRecording(ctx context.Context, id fleet.CommandID, to io.Writer) error {
	return m.recordings.ReadComplete(ctx, id, to)
}

// GrantedSecrets returns the values of the secrets that a host may read.
func (m *member) GrantedSecrets(host fleet.NodeID) ([][]byte, error) {
	return m.keyring.GrantedSecrets(host)
}
