package runbook

import "slices"

// checkApprovals warns if the step that follows an approval can be reached without that approval.
func (r *reader) checkApprovals() {
	for _, s := range r.rb.Steps {
		if s.Action == ActionApprove {
			r.checkApproval(s)
		}
	}
}

func (r *reader) checkApproval(approval *Step) {
	protected := approval.Next
	if branchesOnAnswer(protected, approval) {
		return // the branch decides what happens without an approval
	}

	at := r.sources[approval].at
	hasSuccessor := protected != nil || approval.Loop != nil
	if approval.Continue && hasSuccessor {
		r.Warn(at.Key("onFailure"), "the run continues without approval after a denial or timeout: use Abort")
	}

	const bypassed = "leads to step %s, which then runs without approval: end that path with isEnd"
	if r.bypassesApproval(approval.OnFailure, approval) {
		r.Warn(at.Key("onFailure"), bypassed, protected.Name)
	}
	if r.bypassesApproval(approval.OnCancel, approval) {
		r.Warn(at.Key("onCancel"), bypassed, protected.Name)
	}
}

// bypassesApproval reports whether handler leads to the step after approval on a path that neither
// asks for another approval nor branches on the answer.
func (r *reader) bypassesApproval(handler, approval *Step) bool {
	if handler == nil {
		return false
	}
	if handler == approval.Next {
		return true
	}

	isGuard := func(s *Step) bool { return s.Action == ActionApprove || branchesOnAnswer(s, approval) }
	unguarded := r.stepsReachableFrom(handler, isGuard)
	return unguarded[approval.Next]
}

// branchesOnAnswer reports whether s is a branch that reads the result of approval.
func branchesOnAnswer(s, approval *Step) bool {
	if s == nil || s.Action != ActionBranch {
		return false
	}
	return slices.Contains(referencesIn(s.Inputs), approval.Name+".ApprovalStatus")
}
