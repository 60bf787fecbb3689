package runbook

// This file is the second pass over a runbook's steps. All steps now exist, so it resolves the names
// in their jumps: nextStep, onFailure, onCancel and the choices of a branch. It then follows the jumps
// from the first step, to find the steps that can never run.
//
// r.sources has each step's keys as written, and its position in the file (at). r.Fail records a
// problem and reading continues, so that the author sees all problems at once.

import (
	"slices"
	"strings"

	"fleet/node/document"
)

// link resolves the names of the steps that each step leads to.
func (r *reader) link() {
	for _, s := range r.rb.Steps {
		r.linkStep(s)
	}
	r.markUnreachable()
	if len(r.rb.Steps) > 0 {
		r.markWithoutFailure(r.rb.Steps[0])
	}
}

// linkStep resolves nextStep, onFailure and onCancel. Until now, s.Next is the next step in the file.
func (r *reader) linkStep(s *Step) {
	source := r.sources[s]
	at, m := source.at, source.keys
	if name := r.Text(at, m, "nextStep"); name != "" {
		if next := r.target(at.Key("nextStep"), s, name); next != nil {
			s.Next = next
		}
		if s.Ends {
			r.Warn(at.Key("nextStep"), "no effect, because isEnd is true")
		}
	}
	if s.Ends {
		// Inside a loop, isEnd ends only the current iteration, because SSM runs the loop body as a
		// nested runbook.
		s.Next = nil
		s.Ends = s.Loop == nil
	}

	s.OnFailure = r.parseHandler(s, "onFailure", "Abort", "Continue")
	s.OnCancel = r.parseHandler(s, "onCancel", "Abort")
	r.checkCancelHandler(at.Key("onCancel"), s)
	r.checkLoopFailure(at, s)
	r.checkCleanup(at, s)
	r.recordSuccessors(s)
}

// checkCancelHandler rejects an onCancel that is set on a loop, or leads to a step that waits.
func (r *reader) checkCancelHandler(at document.Spot, s *Step) {
	if s.OnCancel == nil {
		return
	}

	waitingActions := []string{ActionApprove, ActionPause, ActionSleep, ActionLoop}
	switch {
	case s.Action == ActionLoop:
		r.Fail(at, "a loop cannot have onCancel: set it on the loop's steps")
	case slices.Contains(waitingActions, s.OnCancel.Action):
		r.Fail(at, "cannot lead to an %s step, because a cancelled run must end promptly", s.OnCancel.Action)
	}
}

// recordSuccessors stores the steps that can run directly after s. The list can contain nil.
func (r *reader) recordSuccessors(s *Step) {
	source := r.sources[s]
	source.onSuccess = []*Step{s.Body, s.Loop}

	// A branch with a Default always chooses a step. It reaches Next only by continuing after a failure.
	alwaysJumps := s.Action == ActionBranch && s.Inputs["Default"] != nil && !s.Continue
	if !alwaysJumps {
		source.onSuccess = append(source.onSuccess, s.Next)
	}
	if s.Action == ActionBranch {
		source.onSuccess = append(source.onSuccess, r.resolveBranchTargets(s)...)
	}
	source.successors = append([]*Step{s.OnFailure, s.OnCancel}, source.onSuccess...)
}

// markWithoutFailure marks s, which can be nil, and the steps that can follow its success.
func (r *reader) markWithoutFailure(s *Step) {
	if s == nil || s.WithoutFailure {
		return
	}
	s.WithoutFailure = true
	for _, next := range r.sources[s].onSuccess {
		r.markWithoutFailure(next)
	}
}

// markUnreachable warns of steps that cannot run. An unreachable loop is reported without its steps.
func (r *reader) markUnreachable() {
	if len(r.rb.Steps) == 0 {
		return
	}
	reached := r.stepsReachableFrom(r.rb.Steps[0], nil)
	for _, s := range r.rb.Steps[1:] {
		loopReached := s.Loop == nil || reached[s.Loop]
		if !reached[s] && loopReached {
			s.Unreachable = true
			r.Warn(r.sources[s].at, "unreachable: no step leads to it")
		}
	}
}

// checkLoopFailure warns of a step that aborts the run although its loop has an onFailure. As in
// SSM, that applies only to the loop's own errors. Loops are linked before their steps.
func (r *reader) checkLoopFailure(at document.Spot, s *Step) {
	handlesFailure := func(s *Step) bool { return s.OnFailure != nil || s.Continue }
	if s.Loop != nil && handlesFailure(s.Loop) && !handlesFailure(s) {
		r.Warn(at, "if it fails, the run ends without the onFailure of loop %s; set onFailure on this step", s.Loop.Name)
	}
}

// parseHandler parses onFailure or onCancel. It returns the target of "step:NAME", or nil if the
// value is empty or one of the keywords in words.
func (r *reader) parseHandler(s *Step, key string, words ...string) *Step {
	source := r.sources[s]
	text := strings.TrimSpace(r.Text(source.at, source.keys, key))
	if text == "" || slices.ContainsFunc(words, func(word string) bool { return strings.EqualFold(word, text) }) {
		return nil
	}
	if prefix, name, _ := strings.Cut(text, ":"); strings.EqualFold(prefix, "step") {
		return r.target(source.at.Key(key), s, strings.TrimSpace(name))
	}
	r.Fail(source.at.Key(key), "expected %s or step:NAME, got %.64q", strings.Join(words, ", "), text)
	return r.rb.Step(text) // if only "step:" is missing, avoid also reporting that step as unreachable
}

// resolveBranchTargets returns the steps that a branch can choose.
func (r *reader) resolveBranchTargets(s *Step) (targets []*Step) {
	at := r.sources[s].at.Key("inputs")
	choices, _ := s.Inputs["Choices"].([]any)
	for i, item := range choices {
		choice, _ := item.(map[string]any) // checkChoices reports any other type
		if choice["NextStep"] != nil {
			choiceAt := at.Key("Choices").Item(i)
			targets = append(targets, r.resolveJump(choiceAt, s, choice, "NextStep"))
		}
	}
	if s.Inputs["Default"] != nil {
		targets = append(targets, r.resolveJump(at, s, s.Inputs, "Default"))
	}
	return targets
}

// resolveJump returns the step that m[key] names, or nil. It also converts that name in m to a
// string, which Step.Branch expects: YAML reads a name such as 1 as a number.
func (r *reader) resolveJump(at document.Spot, from *Step, m map[string]any, key string) *Step {
	name := toText(m[key])
	m[key] = name
	return r.target(at.Key(key), from, name)
}

// target returns the step that a jump leads to, or nil if there is none.
func (r *reader) target(at document.Spot, from *Step, name string) *Step {
	to := r.rb.Step(name)
	switch {
	case to == nil:
		r.Fail(at, "unknown step %.64q: %s", name, suggest(name, r.stepNames()))
	case to.Loop != nil && !from.In(to.Loop):
		r.Fail(at, "cannot jump into the loop %.64s: go to the loop itself", to.Loop.Name)
	}
	return to
}

func (r *reader) stepNames() (names []string) {
	for _, s := range r.rb.Steps {
		if isName(s.Name) {
			names = append(names, s.Name)
		}
	}
	return names
}

// stepsReachableFrom returns the steps that can run after first. A path ends at a step for which ends is true.
// If ends is nil, every path is followed to its end.
func (r *reader) stepsReachableFrom(first *Step, ends func(*Step) bool) map[*Step]bool {
	reached := map[*Step]bool{}
	queue := []*Step{first}
	for len(queue) > 0 {
		current := queue[0]
		queue = queue[1:]
		if ends != nil && ends(current) {
			continue
		}

		for _, s := range r.sources[current].successors {
			if s != nil && !reached[s] {
				reached[s] = true
				queue = append(queue, s)
			}
		}
	}
	return reached
}
