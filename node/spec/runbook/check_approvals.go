package runbook

import "slices"

// checkApprovals warns if the step that follows an approval can be reached without that approval.
func (r *reader) checkApprovals() {
	for _, s := range r.rb.Steps {
		if s.Action != ActionApprove {
			continue
		}

		readsAnswer := func(other *Step) bool {
			isBranch := other != nil && other.Action == ActionBranch
			return isBranch && slices.Contains(referencesIn(other.Inputs), s.Name+".ApprovalStatus")
		}
		if readsAnswer(s.Next) {
			continue
		}

		at := r.sources[s].at
		hasSuccessor := s.Next != nil || s.Loop != nil
		if s.Continue && hasSuccessor {
			r.Warn(at.Key("onFailure"), "the run continues without approval after a denial or timeout: use Abort")
		}

		guards := func(other *Step) bool { return other.Action == ActionApprove || readsAnswer(other) }
		check := func(key string, handler *Step) {
			if handler != nil && (handler == s.Next || r.after(handler, guards)[s.Next]) {
				r.Warn(at.Key(key), "leads to step %s, which then runs without approval: end that path with isEnd", s.Next.Name)
			}
		}
		check("onFailure", s.OnFailure)
		check("onCancel", s.OnCancel)
	}
}
