package runbook

import "slices"

// checkApprovals warns if the step that follows an approval can be reached without that approval.
func (r *reader) checkApprovals() {
	for _, s := range r.rb.Steps {
		if s.Action != ActionApprove {
			continue
		}
		readsAnswer := func(other *Step) bool {
			return other != nil && other.Action == ActionBranch && slices.Contains(referencesIn(other.Inputs), s.Name+".ApprovalStatus")
		}
		at := r.sources[s].at
		if readsAnswer(s.Next) {
			continue
		} else if s.Continue && (s.Next != nil || s.Loop != nil) {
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
