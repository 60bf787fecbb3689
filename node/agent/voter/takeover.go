package voter

// Before a voter leaves, a remaining one copies what the voters store outside the log.

import (
	"context"
	"slices"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
)

// takeOverTime bounds one attempt of TakeOver.
const takeOverTime = 30 * time.Second

// TakeOver copies the audit trail and the archived results from the voters that are up. An
// offline voter must not block its own replacement.
func (v *Voter) TakeOver(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, takeOverTime)
	defer cancel()

	up := v.Control.Reachability(ctx, v.OtherVoters())
	sources := slices.DeleteFunc(slices.Clone(v.OtherVoters()), func(id fleet.NodeID) bool {
		return !up[id] && id != v.Member.Raft.Leader()
	})
	return v.CopyFiles(ctx, sources)
}

// CopyFiles copies the audit trail and the archived command results that this host lacks. It fails
// unless this host then has all that the given voters can read.
func (v *Voter) CopyFiles(ctx context.Context, from []fleet.NodeID) error {
	store, err := v.Control.Read(ctx, false)
	if err != nil {
		return err
	}

	unwritable := func(err error) error {
		return fleet.Errorf(fleet.Conflict, "%s cannot store the audit trail and command results: %v", v.Name(), err).
			WithHint("free space on that host or repair its disk, then run the command again")
	}
	unfinished := func(source string) error {
		return fleet.Errorf(fleet.Unavailable, "%s has not finished copying the audit trail and command results from %s",
			v.Name(), source).
			WithHint("run the command again; to replace a faulty voter without its files, stop its agent first")
	}

	missed := v.audit.Complete(ctx)
	if err := v.audit.Err(); err != nil {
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

	// Ask one voter after another for each archive, until this host has it.
	for _, c := range store.Commands(0, "") {
		for _, id := range from {
			if c.History == nil || v.histories.Has(c.History.Digest) {
				break
			}

			err := v.Control.CopyHistory(ctx, c, id)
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
