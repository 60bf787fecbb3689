package node

// Before a voter leaves, a remaining one copies what the voters store outside the log.

import (
	"context"
	"slices"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
)

// takeOverTime bounds one attempt of takeOver.
const takeOverTime = 30 * time.Second

// takeOver copies the audit trail and the archived results from the voters that are up. An
// offline voter must not block its own replacement.
func (m *member) takeOver(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, takeOverTime)
	defer cancel()

	up := m.control.Reachability(ctx, m.OtherVoters())
	sources := slices.DeleteFunc(slices.Clone(m.OtherVoters()), func(id fleet.NodeID) bool {
		return !up[id] && id != m.Member.Raft.Leader()
	})
	return m.copyFiles(ctx, sources)
}

// copyFiles fails unless this host has stored all that the given voters can read.
func (m *member) copyFiles(ctx context.Context, from []fleet.NodeID) error {
	store, err := m.control.Read(ctx, false)
	if err != nil {
		return err
	}

	unwritable := func(err error) error {
		return fleet.Errorf(fleet.Conflict, "%s cannot store the audit trail and command results: %v", m.n.Name(), err).
			WithHint("free space on that host or repair its disk, then run the command again")
	}
	unfinished := func(source string) error {
		return fleet.Errorf(fleet.Unavailable, "%s has not finished copying the audit trail and command results from %s",
			m.n.Name(), source).
			WithHint("run the command again; to replace a faulty voter without its files, stop its agent first")
	}

	missed := m.audit.Complete(ctx)
	if err := m.audit.Err(); err != nil {
		return unwritable(err)
	}
	if ctx.Err() != nil {
		return unfinished("the other voters")
	}
	for _, id := range from {
		if slices.Contains(missed, id) {
			return unfinished(store.NodeName(id))
		}
	}

	for _, c := range store.Commands(0, "") {
		for _, id := range from {
			if c.History == nil || m.histories.Has(c.History.Digest) {
				break
			}

			err := m.control.CopyHistory(ctx, c, id)
			if errno.Is(err, syscall.ENOSPC, syscall.EDQUOT, syscall.EIO, syscall.EROFS) {
				return unwritable(err)
			}

			// A lost archive must not block the change.
			lost := fleet.KindOf(err) == fleet.NotFound || fleet.KindOf(err) == fleet.Corrupt
			if err != nil && !lost {
				return unfinished(store.NodeName(id))
			}
		}
	}
	return nil
}
