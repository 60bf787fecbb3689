package statemanager

// A run with hooks needs two turns before it takes the host out of service:
//
//   - On the host, one association changes at a time. Otherwise the after script of one could return
//     the host to service in the middle of another's change.
//   - In its cluster, one host changes at a time. The leader decides that; see package patchgate.

import (
	"context"
	"math/rand/v2"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

const (
	turnRetry     = 2 * time.Second
	turnHedgeTime = 5 * time.Second

	// brokenTime is how long a run waits for a member that has failed, or for a leader. It is short,
	// because a member that has failed a rollout goes back only after that rollout has ended.
	brokenTime = time.Minute
)

// awaitTurn waits until a run has both turns. An error of the kind Unavailable means that the run
// can be tried again later. In any case, the caller must call releaseTurn.
func (k *Reconciler) awaitTurn(ctx context.Context, name string, r run) error {
	began := time.Now()
	lastIntact := began // when the cluster was last only busy
	for {
		resp := k.requestTurn(ctx, name)
		if reason := k.whyObsolete(ctx, name, r); reason != "" {
			return fleet.Errorf(fleet.Unavailable, "%s", reason)
		}
		if resp.Wait == "" {
			return nil
		}
		k.releaseTurn(name)

		if !resp.Broken {
			lastIntact = time.Now()
		}
		if time.Since(lastIntact) > brokenTime || time.Since(began) > association.TurnTime {
			return fleet.Errorf(fleet.Unavailable, "gave up waiting for %s", resp.Wait)
		}

		// Two hosts that ask at the same moment can both be refused, so they must not stay in step.
		if !sleep.For(ctx, turnRetry+rand.N(turnRetry)) {
			return context.Cause(ctx)
		}
	}
}

// requestTurn makes one attempt to get both turns.
func (k *Reconciler) requestTurn(ctx context.Context, name string) rpc.DrainBeginResponse {
	if other := k.reserveHost(name); other != "" {
		return rpc.DrainBeginResponse{Wait: "association " + other + ", which is changing this host"}
	}
	certainlyDrained := k.drainOf(name).Drained && !k.hasForgotten(name)
	if certainlyDrained {
		return rpc.DrainBeginResponse{} // the change takes nothing more from the cluster
	}

	resp, err := k.askLeader(ctx, name)
	if err != nil {
		return rpc.DrainBeginResponse{Wait: "the leader: " + err.Error(), Broken: true}
	}
	return *resp
}

func (k *Reconciler) askLeader(ctx context.Context, name string) (*rpc.DrainBeginResponse, error) {
	req := &rpc.DrainBeginRequest{Association: name}
	resp, askErr := rpc.CallAnyVoter(ctx, rpc.MethodDrainBegin, k.host.RPC(), k.host.Voters(), turnHedgeTime, req)

	// A host outside any cluster keeps correcting drift without a quorum. Reading its labels even
	// when the leader has answered stores the copy that it then needs.
	const scheduled = true
	own, err := k.OwnRecord(ctx, scheduled)
	standsAlone := err == nil && own.Labels[fleet.ClusterLabel] == ""
	if askErr != nil && standsAlone {
		return new(rpc.DrainBeginResponse), nil
	}
	return resp, askErr
}

// whyObsolete returns why a run that has been waiting must no longer start, or "".
func (k *Reconciler) whyObsolete(ctx context.Context, name string, r run) string {
	if r.Rollout {
		return k.fetchWithdrawalReason(ctx, r.CommandId)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	a := k.list.Find(name)
	if a == nil || a.Paused || a.Job != r.Job {
		return "the association was changed, paused or removed"
	}
	return ""
}

// reserveHost gives an association the turn on this host, or returns the one that has it.
func (k *Reconciler) reserveHost(name string) (other string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if holder := k.turnHolderLocked(); holder != "" && holder != name {
		return holder
	}
	k.turn = name
	return ""
}

// awaitHost waits until an association has the turn on this host.
func (k *Reconciler) awaitHost(ctx context.Context, name string) error {
	for {
		if other := k.reserveHost(name); other == "" {
			return nil
		}
		if !sleep.For(ctx, turnRetry) {
			return context.Cause(ctx)
		}
	}
}

func (k *Reconciler) releaseTurn(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.turn == name {
		k.turn = ""
	}
}

// turnHolderLocked returns the association that has the turn on this host, or "". A stored drain
// keeps the turn across agent restarts and reboots.
func (k *Reconciler) turnHolderLocked() string {
	for name, r := range k.records {
		if r.Drain.inProgress() {
			return name
		}
	}
	return k.turn
}
