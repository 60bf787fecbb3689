package statemanager

// A run needs two turns before it takes the host out of service, or interrupts a service of a cluster:
//
//   - On the host, one association changes at a time. Otherwise the health script of one could
//     judge the host in the middle of another's change.
//   - In its cluster, one host changes at a time. The leader decides that; see package downtime.

import (
	"context"
	"time"

	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

const (
	turnRetry = 2 * time.Second

	// brokenTime is how long a run waits for a member that has failed, or for a leader. It is short,
	// because a member that has failed a rollout goes back only after that rollout has ended.
	brokenTime = time.Minute
)

// runTurn implements runcmd.Turn.
type runTurn struct {
	reconciler *Reconciler
	name       string
	run        run
}

// Applies is false if the host's labels are unknown. It has then never had a quorum for a change, and must
// still be able to correct drift.
func (t runTurn) Applies(ctx context.Context) bool {
	own, err := t.reconciler.OwnRecord(ctx, !t.run.Rollout)
	return err == nil && own.Labels[fleet.ClusterLabel] != ""
}

func (t runTurn) NewVersion() bool { return t.reconciler.isNewRevision(t.name, t.run) }

func (t runTurn) Await(ctx context.Context) error { return t.reconciler.awaitTurn(ctx, t.name, t.run) }

func (t runTurn) End() { t.reconciler.releaseTurn(t.name) }

// awaitTurn waits until a run has both turns. An error of the kind Unavailable means that the run
// can be tried again later. In any case, the caller must call releaseTurn.
func (rec *Reconciler) awaitTurn(ctx context.Context, name string, r run) error {
	began := time.Now()
	lastIntact := began // when the cluster was last only busy
	for {
		resp := rec.requestTurn(ctx, name, r)
		if reason := rec.whyObsolete(ctx, name, r); reason != "" {
			return fleet.Errorf(fleet.Unavailable, "%s", reason)
		}
		if resp.Wait == "" {
			return nil
		}
		rec.releaseTurn(name)

		if !resp.Broken {
			lastIntact = time.Now()
		}
		if time.Since(lastIntact) > brokenTime || time.Since(began) > association.TurnTime {
			return fleet.Errorf(fleet.Unavailable, "gave up waiting for %s", resp.Wait)
		}
		if !drain.PauseBeforeRetry(ctx) {
			return context.Cause(ctx)
		}
	}
}

// requestTurn makes one attempt to get both turns.
func (rec *Reconciler) requestTurn(ctx context.Context, name string, r run) rpc.DrainBeginResponse {
	if other := rec.reserveHost(name); other != "" {
		return rpc.DrainBeginResponse{Wait: "association " + other + ", which is changing this host"}
	}
	return rec.holds.RequestTurn(ctx, &rpc.DrainBeginRequest{Association: name, Command: r.CommandId})
}

// whyObsolete returns why a run that has been waiting must no longer start, or "".
func (rec *Reconciler) whyObsolete(ctx context.Context, name string, r run) string {
	if r.Rollout {
		return rec.fetchWithdrawalReason(ctx, r.CommandId)
	}

	rec.mu.Lock()
	defer rec.mu.Unlock()
	a := rec.list.Find(name)
	if a == nil || a.Paused || rec.asRunLocked(a).Job != r.Job {
		return "the association was changed, paused or removed"
	}
	return ""
}

// reserveHost gives an association the turn on this host, or returns the one that has it.
func (rec *Reconciler) reserveHost(name string) (other string) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if holder := rec.turnHolderLocked(); holder != "" && holder != name {
		return holder
	}
	rec.turn = name
	return ""
}

// awaitHost waits until an association has the turn on this host.
func (rec *Reconciler) awaitHost(ctx context.Context, name string) error {
	for {
		if other := rec.reserveHost(name); other == "" {
			return nil
		}
		if !sleep.For(ctx, turnRetry) {
			return context.Cause(ctx)
		}
	}
}

func (rec *Reconciler) releaseTurn(name string) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if rec.turn == name {
		rec.turn = ""
	}
}

// turnHolderLocked returns the association that has the turn on this host, or "". A stored drain
// keeps the turn across agent restarts and reboots.
func (rec *Reconciler) turnHolderLocked() string {
	for name, r := range rec.records {
		if r.Drain.inProgress() {
			return name
		}
	}
	return rec.turn
}
