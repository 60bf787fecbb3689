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
//
// view.Steps is a flat history, with an entry for each time that a step ran. For a loop L with the
// steps A and B, it could be L, A, B, A, B. The last four entries then get the position of L as
// their Loop, and the iterations 1, 1, 2 and 2.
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

	position := map[*runbook.Step]int{}  // of each step's latest entry in view.Steps, from 1
	iteration := map[*runbook.Step]int{} // current iteration of each loop
	for i := range view.Steps {
		entry := &view.Steps[i]
		step := book.Step(entry.Task)
		if step == nil {
			continue
		}
		position[step] = i + 1
		iteration[step] = 0 // a loop that is entered again counts from the start

		loop := step.Loop // the loop that contains the step
		if loop == nil {
			continue
		}

		// An iteration begins with the first step of the body, unless that is a retry.
		if step == loop.Body && entry.Attempt == 1 {
			iteration[loop]++
		}
		entry.Loop = position[loop]
		entry.Iteration = iteration[loop]
	}
}

// addOffline names the offline hosts that the current step of a run waits for, and the time at
// which it stops waiting. Hosts that the caller may not read are only counted.
func (h *Handlers) addOffline(ctx context.Context, sc *scope.Scope, view *fleet.ExecutionView, e *state.Execution) {
	oneStepAtATime := e.Run != nil || e.Type == fleet.AssociationType
	if !oneStepAtATime || len(e.Steps) == 0 {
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

	cluster, err := h.Cluster.Recent(ctx)
	if err != nil {
		return // show the run without its offline hosts
	}

	offline := new(fleet.OfflineHosts)
	until := cmd.NotAfter // the deadline for delivery
	for row := range store.EachInvocation(cmd.ID) {
		id := cmd.Targets[row.Index]
		if row.State.Final() || cluster.Ping(id) != fleet.PingConnectionLost {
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

	// The step's own deadline ends the wait sooner, but it never interrupts a package installation.
	if step.Deadline != 0 && !step.Installs {
		until = min(until, step.Deadline)
	}

	if offline.Count > 0 {
		slices.Sort(offline.Names)
		offline.Until = fleet.InstantOf(until)
		view.Steps[last].Offline = offline
	}
}
