package raftfsm

// This file sends and cancels the commands of executions, such as the runs of a maintenance window.
// No operator signs these commands. The voters compute ("derive") them and sign a record of the
// execution, which derive.go verifies. Each command belongs to one step of the execution, and is
// limited by the permissions of the execution's owner.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// reservedID returns the error for an operator's command whose ID is in the range reserved for
// derived commands. The leader chooses command IDs, so a compromised leader could otherwise
// use the ID of a future canary command, and replay the signed success as the canary's result.
func reservedID(id string) error {
	return fleet.Errorf(fleet.Invalid, "command ID %s is reserved for maintenance windows", id)
}

// MaySend checks that a principal may send a command to the hosts that it names.
func MaySend(v state.View, by *fleet.Operator, req *entry.SendCommandV1, stamp int64) error {
	if by.Limited() {
		_, err := newConfinement(v, by, stamp).commandTargets(req)
		return err
	}
	return policy.Of(by).Check(policy.Request{Operation: policy.SendCommand})
}

// sendDerived creates the command of a step.
func (s *step) sendDerived(d *entry.Derived, step *fleet.ExecutionStep, sent *entry.DerivedCommand) error {
	e := &d.Execution
	owner, err := s.ExecutionOwner(e, s.stamp)
	if err != nil {
		return err
	}

	// Partial asks only whether the owner may send commands at all. commandOf checks the hosts.
	if err := policy.Of(owner).Check(policy.Request{Operation: policy.SendCommand, Partial: true}); err != nil {
		return err
	}
	c, err := s.commandOf(sent.Send(step.Command), owner, e.Uses)
	if err != nil {
		return err
	}

	if err := s.checkStepCanStart(d, step, owner, c.Targets); err != nil {
		return err
	}

	limitToStep(c, e, step)
	s.PutContent(sent.Document)
	s.PutCommand(c)
	s.PutRequest(&state.Request{Kind: entry.KindDerive, Object: string(c.ID), Stamp: s.stamp, Request: sent.Request})

	// Do not wait for the targets that the record lists as offline.
	s.moveRows(c, func(row fleet.Invocation) fleet.Invocation {
		if _, offline := slices.BinarySearch(d.Offline, row.Index); offline {
			row.State = fleet.Undeliverable
			s.explain(&row, fleet.HostOffline, fleet.ReasonOffline)
		}
		return row
	})
	return nil
}

// checkStepCanStart rejects a step that was overtaken by a stop, its cutoff or another change.
func (s *step) checkStepCanStart(d *entry.Derived, step *fleet.ExecutionStep, owner *fleet.Operator, targets []fleet.NodeID) error {
	e := &d.Execution
	ownerChanged := owner.Name != e.Owner
	running := e.Open() && !e.Halted
	if ownerChanged || !running || s.StepStopped(e.ID, step) {
		return fleet.Errorf(fleet.Conflict, "execution %s was stopped", e.ID)
	}
	if s.stamp >= step.NotAfter {
		return fleet.Errorf(fleet.Expired, "the cutoff of execution %s has passed", e.ID)
	}

	// The voters chose the targets from the state at d.Index. Their choice is void if its inputs changed.
	hostChanged := func(id fleet.NodeID) bool { return s.Node(id).Index > d.Index }
	if slices.ContainsFunc(targets, hostChanged) || ChangedSince(s.View, "Baseline", d.Index) {
		return fleet.Errorf(fleet.Conflict, "a host or baseline changed after execution %s was signed", e.ID)
	}
	return nil
}

// limitToStep makes a command part of an execution: no host starts it after the cutoff, step.NotAfter.
func limitToStep(c *fleet.Command, e *fleet.Execution, step *fleet.ExecutionStep) {
	c.Execution = e.ID
	c.Turns = step.Turns

	// An earlier cutoff always shortens the deadlines. A later one extends them only with Turns, where
	// each host waits until the cutoff for the leader to release it.
	shift := step.NotAfter - c.NotAfter
	if shift < 0 || c.Turns {
		c.NotAfter += shift
		c.Expires += shift
	}
}

// cancelledStates returns the states in which invocations of c must be cancelled, given the
// current state of its execution e.
func cancelledStates(v state.View, e *state.Execution, c *fleet.Command) []fleet.InvocationState {
	step := e.Step(c.ID)
	if step.Cancelled {
		return []fleet.InvocationState{fleet.Pending, fleet.Staged, fleet.Released, fleet.InProgress}
	}
	if !e.Halted && !v.StepStopped(e.ID, step) {
		return nil
	}

	// The execution was stopped, so hosts that have not started should not. With rate control, a host
	// waits for the leader to release it, so a pending host is certain not to have started.
	notStarted := []fleet.InvocationState{fleet.Pending, fleet.Staged}
	if c.Staged() {
		return notStarted
	}

	// Without rate control, a pending host's report may be on the way, and a cancel would kill the
	// running command. That is worth the risk only for an interrupted run or a wait for offline hosts,
	// and never for an installation.
	if step.Installs {
		return nil
	}
	interrupted := !e.Open()
	waitsForOffline := c.DeliverySeconds > entry.PromptDelivery
	if interrupted || waitsForOffline {
		return notStarted
	}
	return nil
}

// cancelSteps cancels the invocations of an execution's open commands that should no longer run.
func (s *step) cancelSteps(e *state.Execution) {
	for i := range e.Steps {
		c := s.Command(e.Steps[i].Command)
		if c == nil || !c.Open() || c.Execution != e.ID {
			continue
		}

		if states := cancelledStates(s.View, e, c); c.Count(states...) > 0 {
			s.moveRows(c, func(row fleet.Invocation) fleet.Invocation {
				if slices.Contains(states, row.State) {
					row.State = row.State.Cancel()
				}
				return row
			})
		}
	}
}
