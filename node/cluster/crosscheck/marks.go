package crosscheck

import (
	"context"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

// MarkEvery is how often the leader records each voter's log position in the log.
const MarkEvery = time.Minute

// Lead periodically proposes a Marks entry while this host is the leader.
func (c *Checker) Lead(ctx context.Context) {
	for sleep.For(ctx, MarkEvery) {
		if err := c.proposeMarks(ctx); err != nil && ctx.Err() == nil {
			c.host.Log("crosscheck").Debug("cannot record the voters' log positions", "err", err)
		}
	}
}

func (c *Checker) proposeMarks(ctx context.Context) error {
	marks, err := c.host.Quorum().Marks()
	if err != nil {
		return err
	}
	if len(marks) < 2 {
		return nil // there is no other voter
	}

	_, err = c.host.Propose(ctx, &entry.Marks{Stamp: c.host.Stamp().UnixNano(), Marks: marks})
	return err
}

// waitsWarning is how long a voter may wait for the others to confirm that its store was not
// rolled back, before that causes a warning.
const waitsWarning = 10 * time.Second

// storeWarnings reports stores that were, or may have been, rolled back.
func (c *Checker) storeWarnings() []fleet.Warning {
	var ws []fleet.Warning
	if why, since := c.host.Quorum().PendingAdmission(); why != "" && time.Since(since) > waitsWarning {
		ws = append(ws, warning.QuorumWaits.With(c.host.Name(), why, enrollment.ReplaceVoterHint(c.host.Name())))
	}
	for _, id := range c.host.Quorum().RolledBack() {
		name := c.host.NameOf(id)
		ws = append(ws, warning.VoterRolledBack.With(name, enrollment.ReplaceVoterHint(name)))
	}
	return ws
}
