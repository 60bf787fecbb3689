package executionapi

// This file computes step details that are not stored: the iteration, and the offline hosts
// that a step is waiting for.

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet/node/api/scope"
	"fleet/node/command/engine"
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
	book, err := engine.Runbook(v, source)
	if err != nil {
		return
	}

	number := map[*runbook.Step]int{}    // position of each step's latest run in view.Steps, from 1
	iteration := map[*runbook.Step]int{} // current iteration of each loop
	for i := range view.Steps {
		step := &view.Steps[i]
		s := book.Step(step.Task)
		number[s] = i + 1
		iteration[s] = 0 // a loop that is entered again counts from the start
		if s == nil || s.Loop == nil {
			continue
		}

		// An iteration begins with the first step of the body, unless that is a retry.
		if s == s.Loop.Body && step.Attempt == 1 {
			iteration[s.Loop]++
		}
		step.Loop = number[s.Loop]
		step.Iteration = iteration[s.Loop]
	}
}

// addOffline names the offline hosts that the current step of a run waits for.
func (h *Handlers) addOffline(ctx context.Context, sc *scope.Scope, view *fleet.ExecutionView, e *state.Execution) {
	if e.Run == nil || len(e.Steps) == 0 {
		return
	}

	store := sc.Store
	now := h.Now()
	last := len(e.Steps) - 1
	step := &e.Steps[last]
	cmd := store.Command(step.Command)
	if cmd == nil || step.Status.Final() || now.Sub(time.Unix(0, step.Started)) < slowStep {
		return
	}

	heard, err := h.Cluster.Recent(ctx)
	if err != nil {
		return // show the run without its offline hosts
	}

	offline := new(fleet.OfflineHosts)
	until := cmd.NotAfter
	for _, row := range store.Invocations(cmd.ID) {
		id := cmd.Targets[row.Index]
		if row.State.Final() || heard.Ping(id) != fleet.PingConnectionLost {
			continue
		}
		offline.Count++

		// A host that has received the command is awaited beyond the deadline for delivery.
		if row.State != fleet.Pending && row.State != fleet.CancelPending {
			until = cmd.Expires
		}
		if sc.Sees(id) && len(offline.Names) < fleet.MaxListedHosts {
			offline.Names = append(offline.Names, cmp.Or(sc.Row(id).Name, string(id)))
		}
	}
	if step.Deadline != 0 && !step.Installs {
		until = min(until, step.Deadline)
	}

	if offline.Count > 0 {
		slices.Sort(offline.Names)
		offline.Until = fleet.InstantOf(until)
		view.Steps[last].Offline = offline
	}
}
