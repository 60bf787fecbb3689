package engine

// This file reports what a patch installation left undone. An installation is one task of a run. It can
// take several steps, each with one command: one for the canaries, and more for the other hosts. A row
// is the result of such a command on one host.
//
// A host can succeed without being fully patched, for example if it still needs a reboot. It reports
// that in the remark of its row.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// noteIncompletePatching updates the last step of a patch installation with any work that its successful
// hosts left incomplete.
func (r *taskRun) noteIncompletePatching(last *fleet.ExecutionStep) {
	stepsFollow := last.Canaries || last.More // the task still has other hosts
	if !last.Installs || stepsFollow {
		return
	}
	gaps := r.patchGapsOf(last.Task)

	reasons := []string{last.Reason}
	passed := last.Status == fleet.ExecutionSuccess || last.Status == fleet.ExecutionIncomplete
	if passed && len(gaps.unmatched) > 0 {
		last.Status = fleet.ExecutionFailed
		last.ReasonCode = fleet.PatchesUnmatched
		reasons = append(reasons, "--only "+strings.Join(gaps.unmatched, ",")+fleet.ReasonUnmatched)
	}
	if n := gaps.incomplete; n > 0 {
		reasons = append(reasons, fmt.Sprintf("%d not fully patched (fixes are missing, or a reboot or restart is due)", n))
	}
	if n := gaps.snapshots; n > 0 {
		if last.Status == fleet.ExecutionSuccess {
			last.Status = fleet.ExecutionIncomplete
		}
		reasons = append(reasons, fmt.Sprintf("the snapshot is incomplete for %d", n))
	}
	if n := gaps.risks; n > 0 {
		reasons = append(reasons, fmt.Sprintf("warning: %d patched while another cluster member was down", n))
	}
	joined := strings.TrimPrefix(strings.Join(reasons, "; "), "; ") // the first reason may be empty
	last.Reason = truncateReason(joined)
}

// patchGaps sums up the caveats of all steps of a patch installation.
type patchGaps struct {
	unmatched  []string // patterns that matched nothing on any successful host
	incomplete int      // successful hosts that are not fully patched
	snapshots  int      // those of them whose snapshot lacks a repository or a patch
	risks      int      // hosts that were patched while another cluster member was down
}

func (r *taskRun) patchGapsOf(task string) (gaps patchGaps) {
	var unmatchedByHost [][]string
	for _, step := range r.e.Steps {
		if step.Task != task {
			continue
		}
		riskPrefix := state.InvocationKey(state.PatchRiskPrefix, step.Command, "") // matches every host
		gaps.risks += len(r.Conditions(riskPrefix))

		for _, row := range r.Invocations(step.Command) {
			if row.State != fleet.Success {
				continue
			}
			remark := row.Remark()
			if remark.Left != "" {
				gaps.incomplete++
			}
			if remark.HasSnapshotGap() {
				gaps.snapshots++
			}
			unmatchedByHost = append(unmatchedByHost, remark.Unmatched)
		}
	}

	gaps.unmatched = commonPatterns(unmatchedByHost)
	return gaps
}

// commonPatterns returns the patterns that are in every list, in the order of the first.
func commonPatterns(lists [][]string) (common []string) {
	if len(lists) == 0 {
		return nil
	}
	for _, pattern := range lists[0] {
		missingInSome := slices.ContainsFunc(lists, func(list []string) bool { return !slices.Contains(list, pattern) })
		if !missingInSome {
			common = append(common, pattern)
		}
	}
	return common
}

// mayInstallPatches reports whether an execution can have tasks that install patches.
func mayInstallPatches(e *state.Execution) bool {
	switch e.Type {
	case fleet.WindowType, fleet.RolloutType:
		return true
	case fleet.AssociationType:
		// An association's rollout can pass (be activated) without a command, as when it waits for its
		// schedule. It then was not meant to install anything.
		sentInstall := len(e.Steps) > 0 && e.Steps[0].Installs
		return sentInstall || !e.Activated
	}
	return false
}

// InstallTasks returns the tasks of a window run or rollout that install patches, and a
// function that lists a task's hosts that were not sent a command. The function uses the
// current labels.
func InstallTasks(v state.View, e *state.Execution) (tasks []fleet.WindowTask, unsent func(*fleet.WindowTask) []*fleet.Node) {
	if !mayInstallPatches(e) {
		return nil, nil
	}

	r := newAnyRun(&run{View: v, e: e.Execution, in: Input{Stamp: e.Stamp}})
	r.load()
	tasks = slices.DeleteFunc(r.tasks(), r.installsNoPatches)
	return tasks, func(task *fleet.WindowTask) []*fleet.Node { return r.unsentHosts(e, task) }
}

// installsNoPatches reports whether a task is neither defined as a patch installation, nor was
// recorded as one when it ran.
func (r *taskRun) installsNoPatches(task fleet.WindowTask) bool {
	last := r.lastStep(task.Name)
	declared := task.Patch == fleet.PatchInstall || r.isAssociationInstall()
	recorded := last != nil && last.Installs
	return !declared && !recorded
}

// unsentHosts returns the hosts of a task that were not sent a command. e is the stored record of r.
func (r *taskRun) unsentHosts(e *state.Execution, task *fleet.WindowTask) []*fleet.Node {
	last := r.lastStep(task.Name)
	sentToAll := last != nil && last.Command != "" && !leavesHosts(last)
	if sentToAll {
		return nil
	}

	hosts := r.untargetedHosts(task, partialPermission(task))
	joinedAfterRun := func(n *fleet.Node) bool { return !e.Open() && n.Enrolled > e.Stamp }
	return slices.DeleteFunc(hosts, joinedAfterRun)
}

// PatchOutcome returns the outcome of a row of an installation, as in fleet.PatchRunHost.
func PatchOutcome(row *fleet.Invocation) string {
	switch outcomeOf(row) {
	case running:
		if !row.State.Holds() {
			return fleet.PatchWaiting
		}
		return fleet.PatchRunning
	case succeeded:
		if row.Remark().Left != "" {
			return fleet.PatchIncomplete
		}
		return fleet.PatchSuccess
	case notStarted:
		return fleet.PatchNotStarted
	case offline:
		return fleet.PatchOffline
	default:
		return fleet.PatchFailed
	}
}
