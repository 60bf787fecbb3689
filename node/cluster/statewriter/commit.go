//go:build !planted_ackbeforecommit

package statewriter

import (
	"context"

	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// commit appends an entry to the log, waits until it is committed, and returns the state
// machine's result. All proposals in this package go through it.
func (c *Control) commit(ctx context.Context, body entry.Body, log []byte) (raftfsm.Answer, error) {
	return c.cfg.Quorum.ProposeIf(ctx, log, c.finalCheck(ctx, body))
}
