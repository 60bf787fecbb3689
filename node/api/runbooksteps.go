package api

// This file computes step details that are not stored: the iteration, and the offline hosts
// that a step is waiting for.

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/state"
)

// slowStep is the age at which a step's hosts are checked. Most steps end sooner, and a check asks every voter.
const slowStep = 5 * time.Second

// addIterations adds each step's iteration to the view. It does nothing if the runbook version
// has been removed.
func addIterations(v state.View, view *fleet.ExecutionView, e *state.Execution) {
	if !slices.ContainsFunc(view.Steps, func(s fleet.StepView) bool { return s.Action == runbook.ActionLoop }) {
		return
	}
	source := v.SourceOf(&e.Execution)
	if source == nil {
		return
	}
	book, err := derive.Runbook(v, source)
	if err != nil {
		return
	}
	number, iteration := map[*runbook.Step]int{}, map[*runbook.Step]int{}
	for i := range view.Steps {
		step := &view.Steps[i]
		s := book.Step(step.Task)
		if number[s], iteration[s] = i+1, 0; s == nil || s.Loop == nil {
			continue
		}
		if s == s.Loop.Body && step.Attempt == 1 {
			iteration[s.Loop]++
		}
		step.Loop, step.Iteration = number[s.Loop], iteration[s.Loop]
	}
}

// addOffline names the offline hosts that the current step of a run waits for.
func (c *call) addOffline(ctx context.Context, view *fleet.ExecutionView, e *state.Execution) {
	if e.Run == nil || len(e.Steps) == 0 {
		return
	}
	last, store, now := len(e.Steps)-1, c.scope.store, c.cfg.Now()
	step := &e.Steps[last]
	cmd := store.Command(step.Command)
	if cmd == nil || step.Status.Final() || now.Sub(time.Unix(0, step.Started)) < slowStep {
		return
	}
	heard, err := c.listing.get(ctx, now, c.fetchClusterView, func(*clusterView) bool { return true })
	if err != nil {
		return // show the run without its offline hosts
	}
	offline, until := new(fleet.OfflineHosts), cmd.NotAfter
	for _, row := range store.Invocations(cmd.ID) {
		id := cmd.Targets[row.Index]
		if row.State.Final() || heard.ping(id) != fleet.PingConnectionLost {
			continue
		}
		if offline.Count++; row.State != fleet.Pending && row.State != fleet.CancelPending {
			until = cmd.Expires
		}
		if c.scope.sees(id) && len(offline.Names) < fleet.MaxListedHosts {
			offline.Names = append(offline.Names, cmp.Or(c.scope.row(id).Name, string(id)))
		}
	}
	if step.Deadline != 0 && !step.Installs {
		until = min(until, step.Deadline)
	}
	if offline.Count > 0 {
		slices.Sort(offline.Names)
		offline.Until, view.Steps[last].Offline = fleet.InstantOf(until), offline
	}
}
