package crosscheck

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

// MarkEvery is how often a leader writes into the log how far each voter has
// come.
const MarkEvery = time.Minute

// noteMarks does so while this host leads.
func (c *Checker) noteMarks(ctx context.Context) {
	for sleep.For(ctx, MarkEvery) {
		marks, err := c.host.Quorum().Marks()
		if err == nil && (len(marks) < 2 || c.host.FSM().Store().Features() < entry.KindMarks.Level()) {
			continue // nobody to be asked by, or one that could not read it
		}
		if err == nil {
			_, err = c.host.Propose(ctx, &entry.Marks{Stamp: c.host.Stamp().UnixNano(), Marks: marks})
		}
		if err != nil && ctx.Err() == nil {
			c.host.Log("crosscheck").Debug("how far the voters have come is not written down", "err", err)
		}
	}
}

// waitsWarning is how long a voter may ask the others whether its store is an
// older copy before it is warned of.
const waitsWarning = 10 * time.Second

// storeWarnings says which stores are older copies, or may be.
func (c *Checker) storeWarnings() []fleet.Warning {
	var ws []fleet.Warning
	if why, since := c.host.Quorum().Waits(); why != "" && time.Since(since) > waitsWarning {
		ws = append(ws, warning.QuorumWaits.With(c.host.Name(), why, ReplaceText(c.host.Name())))
	}
	for _, id := range c.host.Quorum().Older() {
		name := c.host.NameOf(id)
		ws = append(ws, warning.VoterRolledBack.With(name, ReplaceText(name)))
	}
	return ws
}
