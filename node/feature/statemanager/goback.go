package statemanager

// After a failed rollout, the hosts that ran it go back to the active revision by themselves. They must
// not all do so at once, so each asks the leader for one of as many slots as the rollout had; see
// gobackslots.go. This file is the host's side.
//
// A host on which the rollout failed does not wait, because it is broken already. But it claims a slot
// from the moment of its failure, so that a working host does not leave service beside it.

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
)

// slotRenewal is how often a host repeats its request for a slot, at most.
const slotRenewal = 2 * time.Second

// slotHedgeTime is how long a host waits for one voter before it asks another.
const slotHedgeTime = 5 * time.Second

// A backSlot is this host's permission to go back to the active revision of an association.
type backSlot struct {
	held    bool
	wait    string    // what the host waits for, unless held is set
	askFrom time.Time // when to repeat the request
}

// mustGoBack reports whether the host last ran the rollout of a revision that is not assigned.
func (s *situation) mustGoBack() bool {
	last := s.record.last()
	if last == nil || !last.Rollout || last.isOpen() || last.Revision == s.Revision {
		return false
	}

	canRun := s.Problem == "" && !s.Paused && s.Schedule.Recurs() && !s.Schedule.OnlyAtCron
	restoredSince := last.Epoch != s.epoch // the voters then know nothing of that rollout
	return canRun && !restoredSince && s.record.lastOf(s.Revision) != nil
}

// needsSlot reports whether the host may go back only with a slot. One that has not heard how the rollout
// ended is cut off from the voters, and goes back alone after suspendOffline.
func (s *situation) needsSlot() bool {
	last := s.record.last()
	return s.mustGoBack() && last.Status != fleet.SyncFailed && last.Sent <= s.Settled
}

// occupiesSlot reports whether the host is broken by a rollout, or is out of service since going back.
func (s *situation) occupiesSlot() bool {
	last := s.record.last()
	if s.mustGoBack() {
		return last.Status == fleet.SyncFailed || s.slot.held
	}
	if !s.slot.held || last == nil || last.Rollout {
		return false
	}
	return last.isOpen() || s.record.isDrained()
}

// waitForSlot returns the reason of a host that waits for a slot.
func (s *situation) waitForSlot() string {
	const waits = "the host is waiting to undo a change that was not activated"
	if s.slot.wait == "" {
		return waits
	}
	return waits + ": " + s.slot.wait
}

// followSlots requests, renews and returns the host's slots until ctx ends.
func (rec *Reconciler) followSlots(ctx context.Context) {
	for {
		requests, anyLeft := rec.dueSlotRequests()
		for _, req := range requests {
			rec.requestSlot(ctx, &req)
		}

		if anyLeft {
			const poll = slotRenewal / 10
			if !sleep.For(ctx, poll) {
				return
			}
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-rec.goingBack:
		}
	}
}

// dueSlotRequests returns what the leader must be told now, and whether the host has or wants any slot.
func (rec *Reconciler) dueSlotRequests() (requests []rpc.GoBackRequest, anyLeft bool) {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	wanted := map[string]backSlot{}
	for i := range rec.list.Assignments {
		s := rec.situationLocked(&rec.list.Assignments[i])
		occupies := s.occupiesSlot()
		if !occupies && !s.needsSlot() {
			continue
		}

		s.slot.held = occupies
		wanted[s.Name] = s.slot
		if !time.Now().Before(s.slot.askFrom) {
			requests = append(requests, rpc.GoBackRequest{Association: s.Name, Holding: occupies})
		}
	}

	for _, name := range slices.Sorted(maps.Keys(rec.slots)) {
		if _, stillWanted := wanted[name]; !stillWanted && rec.slots[name].held {
			requests = append(requests, rpc.GoBackRequest{Association: name, Done: true})
		}
	}
	rec.slots = wanted
	return requests, len(wanted) > 0
}

// requestSlot sends one request, and stores the answer. A slot that is not returned expires.
func (rec *Reconciler) requestSlot(ctx context.Context, req *rpc.GoBackRequest) {
	resp, err := rpc.CallAnyVoter(ctx, rpc.MethodGoBack, rec.host.RPC(), rec.host.Voters(), slotHedgeTime, req)
	if req.Done {
		return
	}
	if err != nil {
		resp = &rpc.GoBackResponse{Wait: "the leader does not answer"}
	}

	next := backSlot{held: req.Holding || resp.Wait == "", wait: clean(resp.Wait, maxReason)}
	pause := slotRenewal
	if !next.held {
		pause = min(max(pause, time.Duration(resp.PauseSeconds)*time.Second), time.Minute)
	}
	next.askFrom = time.Now().Add(pause/2 + rand.N(pause/2))

	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.slots[req.Association] = next
	signal(rec.wake)
}
