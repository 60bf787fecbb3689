package voter

// The audit trail and the archived command results are files outside the Raft log, so a voter may
// have the only copy of some. Before it leaves the quorum, a remaining voter copies what it lacks.

import (
	"context"
	"slices"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/raftfsm/state"
)

// takeOverTime bounds one attempt of TakeOver.
const takeOverTime = 30 * time.Second

// TakeOver copies the audit trail and the archived results from the voters that are up. An
// offline voter must not block its own replacement.
func (v *Voter) TakeOver(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, takeOverTime)
	defer cancel()

	up := v.StateWriter.Reachability(ctx, v.OtherVoters())
	sources := slices.DeleteFunc(slices.Clone(v.OtherVoters()), func(id fleet.NodeID) bool {
		return !up[id] && id != v.Member.Raft.Leader()
	})
	return v.CopyFiles(ctx, sources)
}

// CopyFiles copies the audit trail and the archived command results that this host lacks. It fails
// unless this host then has all that the given voters can read.
func (v *Voter) CopyFiles(ctx context.Context, from []fleet.NodeID) error {
	const stale = false
	store, err := v.StateWriter.Read(ctx, stale)
	if err != nil {
		return err
	}

	if err := v.copyAuditTrail(ctx, store, from); err != nil {
		return err
	}

	for _, c := range store.AllCommands() {
		if c.History == nil {
			continue // not archived
		}
		if err := v.copyArchive(ctx, store, c, from); err != nil {
			return err
		}
	}
	return nil
}

// copyAuditTrail fills the gaps in this host's audit trail. It fails if one of the required voters
// could not be asked.
func (v *Voter) copyAuditTrail(ctx context.Context, store *state.Store, required []fleet.NodeID) error {
	missedVoters := v.audit.Complete(ctx)
	if err := v.audit.Err(); err != nil {
		return v.unwritableError(err)
	}
	if ctx.Err() != nil {
		return v.unfinishedError("the other voters")
	}

	for _, id := range required {
		if slices.Contains(missedVoters, id) {
			return v.unfinishedError(store.NodeName(id))
		}
	}
	return nil
}

// copyArchive asks one voter after another for a command's archive, until this host has it. It also
// succeeds if none has an intact copy, because a lost archive must not block the change of voters.
func (v *Voter) copyArchive(ctx context.Context, store *state.Store, c *fleet.Command, from []fleet.NodeID) error {
	for _, id := range from {
		if v.histories.Has(c.History.Digest) {
			return nil
		}

		err := v.StateWriter.CopyHistory(ctx, c, id)
		if errno.Is(err, syscall.ENOSPC, syscall.EDQUOT, syscall.EIO, syscall.EROFS) {
			return v.unwritableError(err)
		}
		lost := fleet.KindOf(err) == fleet.NotFound || fleet.KindOf(err) == fleet.Corrupt
		if err != nil && !lost {
			return v.unfinishedError(store.NodeName(id))
		}
	}
	return nil
}

func (v *Voter) unwritableError(err error) error {
	return fleet.Errorf(fleet.Conflict, "%s cannot store the audit trail and command results: %v", v.Name(), err).
		WithHint("free space on that host or repair its disk, then run the command again")
}

func (v *Voter) unfinishedError(source string) error {
	return fleet.Errorf(fleet.Unavailable, "%s has not finished copying the audit trail and command results from %s",
		v.Name(), source).
		WithHint("run the command again; to replace a faulty voter without its files, stop its agent first")
}
