package crosscheck

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/private"
	"fleet/node/lib/sleep"
	"fleet/node/spec/warning"
)

// A new voter gets its whole state from the leader, and has nothing to compare it with. So it
// signs nothing until k voters have reported the same state at a Marks entry. Until then it
// does not count as having caught up, and an honest leader does not promote it.

// UnconfirmedFile exists in a new voter's data directory until its state is confirmed.
const UnconfirmedFile = enrollment.UnconfirmedFile

const confirmEvery = 200 * time.Millisecond

// ErrUnconfirmed is returned by a new voter until its state is confirmed.
var ErrUnconfirmed error = fleet.Errorf(fleet.Unavailable,
	"the other voters have not confirmed the state that this host received from the leader")

// BeginUnconfirmed creates the file that marks the state of a new quorum member as
// unconfirmed. It does nothing if k is 1, because a single voter is trusted anyway.
func BeginUnconfirmed(path string, trust *identity.Trust) error {
	if trust.K == 1 {
		return nil
	}
	return private.Replace(path, nil, 0o600)
}

func missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// Confirmed reports whether this host may vouch for its state.
func (c *Checker) Confirmed() bool { return c.confirmed.Load() }

// awaitConfirmation returns when this host's state is confirmed, or ctx is done.
func (c *Checker) awaitConfirmation(ctx context.Context) {
	if c.Confirmed() {
		return
	}

	pause := confirmEvery
	for !c.votersAgree(ctx) {
		if !sleep.For(ctx, pause) {
			return
		}
		pause = min(pause+confirmEvery/4, StatesTime)
	}

	c.confirmed.Store(true)
	if err := os.Remove(c.host.File(UnconfirmedFile)); err != nil {
		c.host.Log("crosscheck").Warn(
			"cannot record that this voter's data matches the other voters; the check will run again after a restart", "err", err)
	}
}

// votersAgree reports whether k voters have the same state as this host. It asks the voters in
// trust.json, because the leader controls Raft's configuration.
func (c *Checker) votersAgree(ctx context.Context) bool {
	trust := c.host.Trust()
	if trust.K == 1 {
		return true // a single voter is trusted anyway
	}
	index, _ := c.host.FSM().Marked()
	mine, known := c.host.FSM().HashAt(index)
	if !known {
		return false
	}

	ctx, enough := context.WithCancel(ctx)
	defer enough()
	agree := 0
	c.askHashes(ctx, index, trust.VoterIDs(), func(_ fleet.NodeID, hash fleet.Digest) {
		if hash == mine {
			agree++
		}
		if agree == trust.K {
			enough()
		}
	})
	return agree >= trust.K
}

// Warnings reports a state that remains unconfirmed.
func (c *Checker) Warnings() []fleet.Warning {
	if c.Confirmed() || time.Since(c.started) < 2*MarkEvery {
		return nil
	}
	return []fleet.Warning{warning.VoterStateUnconfirmed.With(ErrUnconfirmed)}
}
