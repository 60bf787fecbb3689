package engine

// Each step of a maintenance window or rollout sends a command or starts child runs. This file
// settles such a step: once that work has ended, it stores the step's status and host counts in the
// execution, r.e. The cutoff, r.e.StartBy, is the latest time at which a host may start. Canaries are
// the hosts that a task tries first, in a step of their own.

import (
	"errors"
	"slices"

	"fleet/node/fleet"
)

// A settleMode selects what happens to steps whose command or child runs are still running.
type settleMode uint8

const (
	awaitRunning   settleMode = iota // they stay open
	abandonRunning                   // they end now, and the unfinished work counts as failed
)

// recordEndedSteps records the results of the steps whose commands or child runs have ended.
func (r *taskRun) recordEndedSteps(mode settleMode) {
	for i := range r.e.Steps {
		step := &r.e.Steps[i]
		if step.Status.Final() {
			continue
		}
		if step.Children != nil {
			r.settleRunbookTask(i, mode)
			continue
		}

		c := r.Command(step.Command)
		running := c != nil && c.Open()
		if running && mode == awaitRunning {
			continue
		}
		if c == nil || running || c.History != nil { // the command can be archived only in a forged snapshot
			step.Status = fleet.ExecutionFailed
			step.Reason = "its result is unknown"
			continue
		}
		r.settleCommand(i, c)
	}
}

// settleRunbookTask records the result of step i once its child runs have ended.
func (r *taskRun) settleRunbookTask(i int, mode settleMode) {
	over, err := r.settleChildren(i, mode)
	if !over {
		return
	}

	step := &r.e.Steps[i]
	switch {
	case err == nil:
		step.Status = fleet.ExecutionSuccess
		if shortfall := r.childShortfall(i); shortfall != nil {
			step.Reason = truncateReason(shortfall.Error())
		}
	case r.StoppedBy(r.e.ID) != "":
		step.Status = fleet.ExecutionCancelled
	case r.in.Time >= r.e.StartBy && (step.Cancelled || step.Counts.Failed == 0):
		step.Status = fleet.ExecutionCutOff
		step.Reason = "the cutoff passed before all runs had finished or started"
	default:
		step.Status = fleet.ExecutionFailed
		step.Reason = truncateReason(err.Error())
	}
}

var (
	errForged   = errors.New(fleet.ReasonForged)
	errDoubtful = errors.New(fleet.ReasonDoubtful)
)

// settleCommand records the result of step i, whose command c has ended.
func (r *taskRun) settleCommand(i int, c *fleet.Command) {
	step := &r.e.Steps[i]
	hosts := outcomes{}

	// A success counts as a failure if it lacks the host's signature (forged), or if it is a patch
	// result in Input.Doubtful.
	forged, doubtful := r.addVerifiedOutcomes(hosts, i, c)
	counts := hosts.sum().Counts
	step.Counts = counts

	cancelled := c.Count(fleet.Cancelled)
	anyFailed := slices.ContainsFunc(r.Invocations(c.ID), func(row fleet.Invocation) bool {
		return outcomeOf(&row) == failed && row.State != fleet.Cancelled
	})

	switch {
	case forged > 0:
		step.Status = fleet.ExecutionFailed
		step.Reason, step.ReasonCode = errForged.Error(), fleet.ResultForged
	case doubtful > 0:
		step.Status = fleet.ExecutionFailed
		step.Reason, step.ReasonCode = errDoubtful.Error(), fleet.ResultDoubtful
	case anyFailed:
		step.Status = fleet.ExecutionFailed
		if c.Count(fleet.Terminated) > 0 { // MaxErrors kept these hosts from starting
			step.Reason = r.tally(step.Task).exceededReason()
		}
	case cancelled > 0 && !step.Cancelled: // the cutoff was not the cause
		step.Status = fleet.ExecutionCancelled
	case cancelled > 0 || counts.NotStarted > 0:
		step.Status = fleet.ExecutionCutOff
		step.Reason = "the cutoff passed before all hosts had finished or started"
		if cancelled == 0 && r.anyNotAttempted(c) {
			step.Reason = "fleet was busy or had no leader, and did not attempt all hosts in time"
		}
	case counts.Offline > 0 && step.Canaries:
		step.Status = fleet.ExecutionFailed
	case counts.Offline > 0 || step.Withheld > 0: // voters are withheld while another voter is offline
		step.Status = fleet.ExecutionIncomplete
	default:
		step.Status = fleet.ExecutionSuccess
	}

	step.Counts.NotStarted += step.Withheld
	r.noteIncompletePatching(step)
	r.noteSkippedHosts(step, c)
	if step.Canaries && step.Status == fleet.ExecutionFailed && forged+doubtful == 0 {
		step.Reason = "a canary did not succeed, so the other hosts were not started"
	}
}

// anyNotAttempted reports whether a target of c timed out because fleet was late.
func (r *taskRun) anyNotAttempted(c *fleet.Command) bool {
	for row := range r.EachInvocation(c.ID) {
		if row.State == fleet.DeliveryTimedOut && row.Has(fleet.HostNotAttempted) {
			return true
		}
	}
	return false
}
