package engine

// This file builds the next step of a task. taskcommand.go encodes the command that the step sends.
//
// A task of a window or rollout runs in steps, each with at most one command. If it has canaries, they
// get the first step. The other hosts follow in one step, or in several ("rounds") if they do not fit
// in one command. For each step, the task is first bound: its document and parameters are resolved,
// and checked against the owner's permissions. Then the hosts are chosen, and the command is encoded.

import (
	"fmt"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/policy"
	"fleet/node/spec/unsealed"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
)

// startTaskStep adds the next step of a task. If it cannot be sent, the step has failed.
func (r *taskRun) startTaskStep(task *fleet.WindowTask) {
	step := fleet.ExecutionStep{Task: task.Name, Status: fleet.ExecutionInProgress, Started: r.in.Time}
	err := r.buildTaskStep(task, &step)
	r.e.Steps = append(r.e.Steps, step)

	if err == nil {
		err = r.checkSize()
	}
	if err != nil {
		// Replace the half-built step, and drop its command.
		r.e.Steps[len(r.e.Steps)-1] = fleet.ExecutionStep{
			Task:    task.Name,
			Status:  fleet.ExecutionFailed,
			Reason:  truncateReason(err.Error()),
			Started: r.in.Time,
		}
		r.command = nil
		r.offline = nil
	}
}

// buildTaskStep fills in the next step of a task, and sets its command as that of the record. A task has
// several steps if it has canaries, or more hosts than fit in one command.
func (r *taskRun) buildTaskStep(task *fleet.WindowTask, step *fleet.ExecutionStep) error {
	first := r.lastStep(task.Name) == nil
	earlier := r.tally(task.Name)

	if earlier.rounds > 0 {
		step.Round = earlier.rounds + 1
	}
	id := r.taskCommandID(task, first, step.Round)
	pseudo := commandbuild.PseudoParameters(r.e.Name, task.Name, r.e.ID, id)
	if task.Runbook != "" {
		return r.startRunbookTask(task, step, pseudo)
	}

	b, err := r.bind(task, pseudo)
	if err != nil {
		return err
	}
	b.unsealed = r.e.Type == fleet.RolloutType && r.window.Description != unsealed.PlainMarker
	hosts, err := r.pendingHosts(task, b, first)
	if err != nil {
		return err
	}
	const forCanaries = false
	r.markRollout(b, forCanaries)

	if stopRounds(step, earlier, len(hosts)) {
		return nil // the earlier rounds failed or were canceled, and step has the reason
	}
	if err := r.checkHosts(b, hosts); err != nil {
		return err
	}

	// While a voter is offline, a patch installation leaves out (withholds) the other voters.
	hosts = r.withholdVoters(task, step, hosts, b.installs)
	if len(hosts) == 0 {
		step.Counts.NotStarted = step.Withheld
		step.Status = fleet.ExecutionSuccess
		if step.Withheld > 0 {
			step.Status = fleet.ExecutionIncomplete
		}
		return nil
	}

	command, hosts, err := r.nextCommand(task, step, b, hosts)
	if err != nil {
		return err
	}

	if hasSeveralCommands(task, step, first) && r.PredatesRestore(r.e.Due) && !r.repeatable(b) {
		return errMayRepeat
	}

	step.Command = id
	r.attachCommand(task, step, b, command, hosts)
	return nil
}

// markRollout tells hosts which revision a command applies, if it belongs to an association.
func (r *taskRun) markRollout(b *bound, forCanaries bool) {
	if r.association == nil {
		return
	}
	mark := association.Mark{Name: r.e.Name, Version: r.e.Version, Revision: r.e.Revision, Canary: forCanaries}
	b.req.Parameters[document.Association] = mark.Values()
}

// hasSeveralCommands reports whether a step's command is one of several between which the task
// divides its hosts: a round, or the first step of a task with canaries.
func hasSeveralCommands(task *fleet.WindowTask, step *fleet.ExecutionStep, first bool) bool {
	hasCanaries := task.Canary > 0 || task.CanaryHosts != nil
	return step.Round > 0 || (first && hasCanaries)
}

// taskCommandID returns the ID for the command of a task's step. It is deterministic, so that after a
// restore hosts recognize the command and do not run it twice. laterRound is the number of a round
// from the second on, or else 0. first tells the first two steps apart, and any others follow idle canaries.
func (r *taskRun) taskCommandID(task *fleet.WindowTask, first bool, laterRound int) fleet.CommandID {
	position := fmt.Sprint(first)
	if n := len(r.canarySteps(task.Name)); n > 1 {
		position = fmt.Sprint("after canaries ", n)
	}
	if laterRound > 0 {
		position = fmt.Sprint(laterRound)
	}
	return fleet.CommandID(fleet.DerivedID(r.e.ID, task.Name, position))
}

// pendingHosts returns the hosts that a task has yet to run on, and records those that the owner's
// roles leave out. first is set for the task's first step.
func (r *taskRun) pendingHosts(task *fleet.WindowTask, b *bound, first bool) ([]*fleet.Node, error) {
	targets := window.TargetsOf(r.window, task)
	if err := r.checkApprovedHosts(task.Name, targets); err != nil {
		return nil, err
	}
	r.noteLeftOut(targets, b.need)

	hosts := r.untargetedHosts(task, b.need)
	if first && len(hosts) == 0 {
		return nil, errNoHosts
	}
	return hosts, nil
}

// attachCommand makes the record carry a command for hosts, and describes the command in its step.
func (r *taskRun) attachCommand(
	task *fleet.WindowTask, step *fleet.ExecutionStep, b *bound, command *entry.DerivedCommand, hosts []*fleet.Node,
) {
	if step.Canaries || step.More { // the next step re-evaluates which voters to include
		step.Withheld = 0
		step.Reason = ""
	}

	// Offline hosts are skipped, unless the task has a delivery time in which to wait for them.
	for i, n := range hosts {
		if window.Delivery(task) == 0 && r.in.Offline(n.ID) {
			r.offline = append(r.offline, uint32(i))
		}
	}

	step.Turns = r.needsLeaderRelease(b, hosts) || r.needsClusterTurns(task, hosts)
	step.Digest = command.Digest()
	step.Installs = b.installs
	step.NotAfter = r.in.Stamp + r.e.StartBy - r.in.Time // the cutoff, in fleet time
	r.command = command
}

// startRunbookTask fills in the step of a task that starts child runs instead of a command.
func (r *taskRun) startRunbookTask(task *fleet.WindowTask, step *fleet.ExecutionStep, pseudo map[string]string) error {
	hosts := r.untargetedHosts(task, anyCommand)
	if task.TargetParameter != "" {
		r.noteLeftOut(window.TargetsOf(r.window, task), anyCommand)
		if len(hosts) == 0 {
			return errNoHosts
		}
	}

	all, err := r.taskChildren(task, hosts, pseudo)
	step.Children = all
	return err
}

// errMayRepeat fails a task of several commands after a restore. Its hosts can be divided
// differently than in the lost run, and would not recognize the task under another ID.
var errMayRepeat = fleet.Errorf(fleet.Conflict,
	"the fleet was restored, and hosts may have run this task already; start it again if they have not")

// repeatable reports whether a second run of a task does no harm.
func (r *taskRun) repeatable(b *bound) bool {
	recurs := r.association != nil && r.association.Schedule != fleet.ScheduleOnce
	return b.installs || recurs
}

// checkHosts denies a named host on which the owner may not run a command.
func (r *run) checkHosts(b *bound, hosts []*fleet.Node) error {
	permitted := r.permittedHostFilter(b.need)
	for _, n := range hosts {
		if !permitted(n) {
			return policy.Denied("operator %q may not run this on host %s", r.owner.Name, n.ID)
		}
	}
	return nil
}
