package runbooks

// Descriptions of runs that all front ends share.
//
// A step is identified in two ways. Its index in ExecutionView.Steps counts from 0. Its number, as
// in ApprovalView.Step and StepView.Loop, counts from 1, so that 0 can mean no step.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/windows"
	"fleet/node/spec/runbook"
)

// roleRequest is the step number of an approval that is for a role, and not for a step.
const roleRequest = 0

func stepNumber(index int) int { return index + 1 }

// Starter says who or what started a run.
func Starter(r *fleet.ExecutionView) string {
	switch {
	case r.Run != nil && r.Run.Parent != "":
		return fmt.Sprintf("run %.8s", r.Run.Parent)
	case r.Run != nil && r.Run.Event != "":
		return "event " + r.Run.Event
	}
	return string(r.StartedBy)
}

// Summary says why a run ended, or what it is doing.
func Summary(r *fleet.ExecutionView) string {
	if AwaitsApproval(r, roleRequest) {
		return ApprovalText(r.Approval)
	}
	if r.Status.Final() {
		return r.Reason
	}

	// A loop and the step inside it are both open. Search backward to find the inner one.
	for i := len(r.Steps) - 1; i >= 0; i-- {
		step := &r.Steps[i]
		if step.Status.Final() {
			continue
		}
		activity := cmp.Or(StepSummary(r, i), "running")
		return joinNonEmpty("; ", Stopping(r), "step "+StepName(step)+": "+activity)
	}
	return cmp.Or(Stopping(r), r.Reason)
}

// Stopping says who stopped a run that has not ended yet. Otherwise it is empty.
func Stopping(r *fleet.ExecutionView) string {
	if r.StoppedBy == "" || r.Status.Final() {
		return ""
	}
	return "being stopped by " + string(r.StoppedBy)
}

func joinNonEmpty(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), separator)
}

// StepName names a step, its iteration and its attempt.
func StepName(s *fleet.StepView) string {
	var counts []string
	if s.Iteration > 0 {
		counts = append(counts, fmt.Sprint("iteration ", s.Iteration))
	}
	if s.Attempt > 1 {
		counts = append(counts, fmt.Sprint("attempt ", s.Attempt))
	}
	if counts != nil {
		return s.Task + " (" + strings.Join(counts, ", ") + ")"
	}
	return windows.StepName(s)
}

// StepSummary describes the result of the step at an index, or what it waits for. It may be empty.
func StepSummary(r *fleet.ExecutionView, index int) string {
	switch s := &r.Steps[index]; {
	case s.Status.Final():
		return resultText(r, index)
	case s.Offline != nil:
		return windows.StepSummary(s) + "; " + offlineText(s.Offline)
	case AwaitsApproval(r, stepNumber(index)):
		return ApprovalText(r.Approval)
	case s.Action == runbook.ActionSleep:
		return "sleeping until " + operator.Date(s.Deadline)
	case s.Action == runbook.ActionPause:
		return "paused"
	case s.Action == runbook.ActionLock:
		return joinNonEmpty("; ", s.Reason, "waiting until "+operator.Date(s.Deadline))
	case s.Action == runbook.ActionWait:
		text := "waiting for the desired value until " + operator.Date(s.Deadline) + ": " + s.Reason
		return strings.TrimSuffix(text, ": ") // the reason may be empty
	}
	return windows.StepSummary(&r.Steps[index])
}

// resultText describes a step that has ended. It omits counts that would repeat or contradict its status.
func resultText(r *fleet.ExecutionView, index int) string {
	s := &r.Steps[index]
	hosts := s.Hosts
	total := hosts.Succeeded + hosts.Failed + hosts.Offline + hosts.NotStarted + hosts.Partial
	succeeded := s.Status == fleet.ExecutionSuccess
	isRunbookStep := s.Action != ""

	switch {
	case s.Action == runbook.ActionLoop && succeeded && s.Reason == "":
		return iterationsText(r, index)
	case !isRunbookStep || succeeded:
		return windows.StepSummary(s)
	case total <= 1 || hosts.Succeeded == total:
		// The step did not succeed. "1 failed" would repeat that, and "3 succeeded" would contradict it.
		return s.Reason
	case s.Status != fleet.ExecutionFailed:
		// For example, the step was canceled. hosts.Failed includes canceled hosts, so it would mislead.
		return joinNonEmpty("; ", fmt.Sprintf("%d of %d succeeded", hosts.Succeeded, total), s.Reason)
	}
	return windows.StepSummary(s)
}

// iterationsText counts the iterations of a loop. The last step inside it has the highest count.
func iterationsText(r *fleet.ExecutionView, loopIndex int) string {
	for _, s := range slices.Backward(r.Steps) {
		if s.Loop == stepNumber(loopIndex) {
			return operator.Count(s.Iteration, "iteration")
		}
	}
	return ""
}

func offlineText(o *fleet.OfflineHosts) string {
	verb := "are"
	if o.Count == 1 {
		verb = "is"
	}

	hosts := operator.Count(o.Count, "host")
	if len(o.Names) == o.Count {
		hosts = fleet.FewOf(o.Names)
	} else if len(o.Names) > 0 {
		hosts += " (including " + o.Names[0] + ")"
	}
	return fmt.Sprintf("%s %s offline; the time limit is %s", hosts, verb, operator.Date(o.Until))
}

// AwaitsApproval reports whether a step, counted from 1, waits for approvers. Step 0 is a request for a role.
func AwaitsApproval(r *fleet.ExecutionView, step int) bool {
	return r.Approval != nil && r.Approval.Waiting && r.Approval.Step == step
}

// ApprovalText says whose approval is awaited.
func ApprovalText(a *fleet.ApprovalView) string {
	var agreed []string
	for _, answer := range a.Answers {
		if answer.Approved && answer.Lapsed == "" {
			agreed = append(agreed, string(answer.Person))
		}
	}
	if len(agreed) >= a.Approvers.Required { // the voters have not acted on it yet
		return "approved by " + strings.Join(agreed, ", ")
	}

	missing := operator.Count(a.Approvers.Required-len(agreed), "approval")
	text := fmt.Sprintf("waiting for %s from %s", missing, strings.Join(a.Approvers.From, ", "))
	if len(agreed) > 0 {
		text += " (approved by " + strings.Join(agreed, ", ") + ")"
	}
	return text
}
