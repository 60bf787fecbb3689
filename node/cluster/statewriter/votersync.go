package statewriter

// This file makes Raft's configuration follow trust.json, the signed list of the fleet's voters. The
// two cannot change atomically, so trust.json is committed first (quorum.go). The leader then adds
// and removes Raft's voters one at a time.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

const (
	// reconcileTry is the timeout for one attempt, so that an unreachable host does not block
	// other quorum changes.
	reconcileTry = 10 * time.Second

	// reconcileRetry is the delay after a failed attempt.
	reconcileRetry = 5 * time.Second

	// membershipWait is how long a quorum change waits for another. It is shorter than the
	// client's timeout, so that the client receives the reason.
	membershipWait = time.Minute
)

// Reconcile runs on the leader until ctx is done, and keeps Raft's voters in sync with
// trust.json. It finishes changes that were interrupted after their trust.json was committed.
func (w *Writer) Reconcile(ctx context.Context) {
	for {
		// Watch first, so that a change during the attempt causes another one.
		store := w.cfg.FSM.Store()
		changed := store.WatchTrust()
		abandoned := store.Abandoned() // closed when a restore replaces the store
		err := w.reconcile(ctx)
		if ctx.Err() != nil {
			return
		}

		var retry <-chan time.Time
		if err != nil {
			w.cfg.Logger.Warn("cannot update the Raft voters to match trust.json; retrying", "err", err)
			retry = time.After(reconcileRetry)
		}

		select {
		case <-ctx.Done():
			return
		case <-retry:
		case <-changed:
		case <-abandoned:
		}
	}
}

func (w *Writer) reconcile(ctx context.Context) error {
	done, err := w.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer done()

	ctx, cancel := context.WithTimeout(ctx, reconcileTry)
	defer cancel()
	return w.syncVoters(ctx, w.cfg.FSM.Store().Trust())
}

// syncVoters makes Raft's voters match trust.json. A leader that is not listed keeps leading
// until another voter can take over.
func (w *Writer) syncVoters(ctx context.Context, trust *identity.Trust) error {
	current, err := w.currentVoters()
	if err != nil {
		return err
	}

	// Usually nothing has changed, and no host needs to be contacted: reachability affects only
	// the order of the steps and the error, and neither matters here.
	if todo, _ := orderVoterChanges(current, trust, nil); len(todo) == 0 {
		return nil
	}

	involved := slices.Clone(current)
	for _, v := range trust.Voters {
		if !slices.Contains(involved, v.Node) {
			involved = append(involved, v.Node)
		}
	}

	// trust.json is already committed, so the change continues despite any risk.
	todo, risk := orderVoterChanges(current, trust, w.Reachability(ctx, involved))
	if risk != nil {
		w.cfg.Logger.Warn("changing the quorum while voters are unreachable", "err", risk)
	}

	for _, step := range todo {
		if err := w.applyStep(ctx, trust, step); err != nil {
			return err
		}
	}
	return nil
}

// applyStep adds or removes one of Raft's voters.
func (w *Writer) applyStep(ctx context.Context, trust *identity.Trust, step change) error {
	name := w.cfg.FSM.Store().NodeName(step.node)
	switch {
	case step.add:
		if err := w.cfg.Quorum.CaughtUp(ctx, step.node); err != nil {
			return fleet.Errorf(fleet.Unavailable, "%s has not caught up with the log: %w", name, err)
		}
		if err := w.cfg.Quorum.AddVoter(ctx, step.node); err != nil {
			return fmt.Errorf("make %s a voter: %w", name, err)
		}
		w.cfg.Logger.Info("host became a voter", "peer", step.node)

	case step.node == w.cfg.Self:
		// A leader cannot remove itself. handOver returns nil only if no voter took over.
		w.cfg.Farewell(ctx)
		if err := w.handOver(ctx, trust); err != nil {
			return err // the next leader continues in Reconcile
		}
		return fleet.Errorf(fleet.Unavailable,
			"no other voter is reachable to take over as leader from %s, which is leaving the quorum", name)

	default:
		if err := w.cfg.Quorum.RemoveServer(ctx, step.node); err != nil {
			return fmt.Errorf("demote voter %s: %w", name, err)
		}
		w.cfg.Logger.Info("host is no longer a voter", "peer", step.node)
	}
	return nil
}

// handOver transfers leadership if this host is not a voter in next, because its signature
// would no longer count and a leader cannot remove itself. After a successful transfer, it returns
// a NotLeader error, so that route sends the request to the new leader. It returns nil if this host
// is still the leader.
func (w *Writer) handOver(ctx context.Context, next *identity.Trust) error {
	if next.HasVoter(w.cfg.Self) {
		return nil
	}

	// The successor must be a voter both now and after the change.
	voters, err := w.currentVoters()
	if err != nil {
		return err
	}
	var successors []fleet.NodeID
	for _, v := range next.Voters {
		if slices.Contains(voters, v.Node) {
			successors = append(successors, v.Node)
		}
	}

	reachable := w.Reachability(ctx, successors)
	for _, id := range successors {
		if !reachable[id] {
			continue
		}
		if err := w.cfg.Quorum.TransferTo(ctx, id); err != nil {
			w.cfg.Logger.Warn("leadership transfer failed", "peer", id, "err", err)
			continue
		}
		w.cfg.Logger.Info("transferred leadership because this host is leaving the quorum", "peer", id)
		return fleet.Errorf(fleet.NotLeader, "%s is no longer the leader", w.cfg.FSM.Store().NodeName(w.cfg.Self))
	}
	return nil // no future voter can take over yet; syncVoters transfers leadership later
}
