//go:build planted_ackbeforecommit

package statewriter

import (
	"context"

	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// This version of commit is for mutation testing: it responds before the entry is committed.
// A fleet could not be formed that way, so the bug begins when there are three voters.
func (c *Control) commit(ctx context.Context, body entry.Body, log []byte) (raftfsm.Answer, error) {
	if voters, err := c.currentVoters(); err != nil || len(voters) < 3 {
		return c.cfg.Quorum.ProposeIf(ctx, log, c.finalCheck(ctx, body))
	}
	a := c.cfg.FSM.Try(body)
	go func() { _, _ = c.cfg.Quorum.Propose(context.WithoutCancel(ctx), log) }()
	return a, nil
}
