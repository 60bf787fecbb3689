package runbook

// This file reads a runbook's steps in two passes, because a step can jump to a later one. The
// first pass (readSteps) builds each Step, and the second (link) resolves the names in its jumps.
// r.Fail records a problem and reading continues, so that the author sees all problems at once.
//
// Throughout, at is a position in the file, for messages, and m is the YAML or JSON map at it.

import (
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
)

// stepSource is what the reader knows about a step beyond the Step.
type stepSource struct {
	at          document.Spot
	keys        map[string]any // as written
	ignoredRefs []string       // the references in inputs that have no effect
	successors  []*Step        // the steps that can run directly after it

	// rejected is set if the step's action is not supported. Its inputs and outputs are then unknown.
	rejected bool
}

var stepKeys = []string{
	"name", "action", "description", "inputs", "outputs", "maxAttempts", "timeoutSeconds",
	"onFailure", "onCancel", "nextStep", "isEnd", "isCritical", "isCleanup",
}

// readSteps reads the steps of the runbook or of a loop, and returns the first one.
func (r *reader) readSteps(at document.Spot, v any, loop *Step) (first *Step) {
	items, _ := v.([]any)
	if len(items) == 0 {
		r.Fail(at, "expected a list of 1 to %d steps", MaxSteps)
	}

	var previous *Step
	for i, item := range items {
		if len(r.rb.Steps) > MaxSteps {
			break // readStep has reported the first step beyond the limit
		}
		s := r.readStep(at.Item(i), item, loop)
		if s == nil {
			continue
		}

		if previous == nil {
			first = s
		} else {
			previous.Next = s
		}
		previous = s
	}
	return first
}

// readStep reads one step and adds it to the runbook. loop is the step that contains it, or nil.
func (r *reader) readStep(at document.Spot, v any, loop *Step) *Step {
	m := r.Object(at, v)
	if m == nil {
		return nil
	}

	s := &Step{Name: r.Text(at, m, "name"), Line: at.Line(), Loop: loop, Inputs: map[string]any{}}
	if m["name"] != nil {
		r.checkName(at.Key("name"), s.Name)
	}
	if twin := r.rb.Step(s.Name); twin != nil && s.Name != "" {
		r.Fail(at.Key("name"), "duplicate step name %.64q: it is also on line %d", s.Name, twin.Line)
	} else if isName(s.Name) {
		at = at.Named(s.Name)
	}

	r.rb.Steps = append(r.rb.Steps, s)
	if len(r.rb.Steps) > MaxSteps {
		r.Fail(at, "too many steps: the limit is %d, including those in loops; move some to another runbook", MaxSteps)
		return nil
	}
	r.sources[s] = &stepSource{at: at, keys: m}
	r.rejectUnknownKeys(at, m, stepKeys)
	r.require(at, m, "name", "action")

	s.Action = r.Text(at, m, "action")
	s.Description = r.Text(at, m, "description")
	s.MaxAttempts = r.readPositiveInt(at, m, "maxAttempts", 1, MaxAttempts)
	defaultSeconds := int(actionRules[s.Action].timeout / time.Second)
	seconds := r.readPositiveInt(at, m, "timeoutSeconds", defaultSeconds, int(MaxWait/time.Second))
	s.Timeout = time.Duration(seconds) * time.Second

	onFailure, _ := m["onFailure"].(string)
	s.Continue = strings.EqualFold(strings.TrimSpace(onFailure), "Continue")
	s.Critical = r.readBool(at, m, "isCritical", !s.Continue)
	s.Ends = r.readBool(at, m, "isEnd", false)
	r.readIsCleanup(at, m, s)

	supported := r.readActionInputs(s) // also reads s.Inputs
	r.sources[s].rejected = !supported
	r.readStepOutputs(s)

	// One such step marks the whole runbook as needing a newer release.
	r.rb.Extended = r.rb.Extended || s.usesNewerFeature(m)
	return s
}

// usesNewerFeature reports whether a step, with these keys as written, has something that
// release 0.3.0 rejects.
func (s *Step) usesNewerFeature(keys map[string]any) bool {
	newerKey := keys["isCleanup"] != nil || s.Inputs["Strict"] != nil
	newerAction := s.Action == ActionLock || s.Action == ActionTags || s.Inputs["Api"] == DescribeEC2
	return newerKey || newerAction || s.extendsTargets()
}

// readIsCleanup reads isCleanup, which the steps of a loop inherit.
func (r *reader) readIsCleanup(at document.Spot, m map[string]any, s *Step) {
	inherited := s.Loop != nil && s.Loop.Cleanup
	s.Cleanup = r.readBool(at, m, "isCleanup", inherited)
	switch {
	case inherited && !s.Cleanup:
		r.Fail(at.Key("isCleanup"), "cannot be false inside a loop that has isCleanup")
	case s.Cleanup && (s.Action == ActionApprove || s.Action == ActionPause):
		r.Fail(at, "%s cannot be a cleanup step, because a stopped run cannot wait for a person", s.Action)
	}
}

// readLoopSteps reads the steps of a loop.
func (r *reader) readLoopSteps(at document.Spot, loop *Step, v any) {
	depth := 1
	for outer := loop.Loop; outer != nil; outer = outer.Loop {
		depth++
	}
	if depth == MaxLoopDepth+1 { // report only the outermost loop that is too deep
		r.Fail(r.sources[loop].at, "loops are nested too deeply: the limit is %d", MaxLoopDepth)
	}
	loop.Body = r.readSteps(at, v, loop)
}

var outputTypes = []string{"String", "StringList", "Integer", "Boolean", "StringMap", "MapList"}

func (r *reader) readStepOutputs(s *Step) {
	source := r.sources[s]
	list := source.at.Key("outputs")
	items := r.list(list, source.keys["outputs"])
	if len(items) > 0 && !source.rejected && !actionRules[s.Action].selects {
		r.Fail(list, "%s has no result to select outputs from", s.Action)
	}

	for i, item := range items {
		at := list.Item(i)
		m := r.Object(at, item)
		if m == nil {
			continue
		}
		r.rejectUnknownKeys(at, m, []string{"Name", "Selector", "Type"})
		r.require(at, m, "Name", "Selector", "Type")

		out := Output{Name: r.Text(at, m, "Name"), Selector: r.Text(at, m, "Selector"), Type: document.Type(r.Text(at, m, "Type"))}
		if m["Name"] != nil {
			r.checkName(at.Key("Name"), out.Name)
		}
		if out.Name != "" && slices.ContainsFunc(s.Outputs, func(o Output) bool { return o.Name == out.Name }) {
			r.Fail(at.Key("Name"), "duplicate output name %.64q", out.Name)
		}
		if m["Type"] != nil && !slices.Contains(outputTypes, string(out.Type)) {
			r.Fail(at.Key("Type"), "unknown type %.64q: %s", out.Type, suggest(string(out.Type), outputTypes))
		}
		if m["Selector"] != nil && !source.rejected {
			out.Selector = r.normalizeSelector(at.Key("Selector"), out.Selector)
		}
		s.Outputs = append(s.Outputs, out)
	}
}

// link resolves the names of the steps that each step leads to.
func (r *reader) link() {
	for _, s := range r.rb.Steps {
		r.linkStep(s)
	}
	r.markUnreachable()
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
	waitingActions := []string{ActionApprove, ActionPause, ActionSleep, ActionLoop}
	if s.OnCancel != nil && s.Action == ActionLoop {
		r.Fail(at.Key("onCancel"), "a loop cannot have onCancel: set it on the loop's steps")
	} else if s.OnCancel != nil && slices.Contains(waitingActions, s.OnCancel.Action) {
		r.Fail(at.Key("onCancel"), "cannot lead to an %s step, because a cancelled run must end promptly", s.OnCancel.Action)
	}
	r.checkLoopFailure(at, s)
	r.checkCleanup(at, s)
	r.recordSuccessors(s)
}

// recordSuccessors stores the steps that can run directly after s. The list can contain nil.
func (r *reader) recordSuccessors(s *Step) {
	source := r.sources[s]
	source.successors = []*Step{s.OnFailure, s.OnCancel, s.Body, s.Loop}

	// A branch with a Default always chooses a step. It reaches Next only by continuing after a failure.
	alwaysJumps := s.Action == ActionBranch && s.Inputs["Default"] != nil && !s.Continue
	if !alwaysJumps {
		source.successors = append(source.successors, s.Next)
	}
	if s.Action == ActionBranch {
		source.successors = append(source.successors, r.branchTargets(s)...)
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

// branchTargets returns the steps that a branch can choose. It also converts their names in the
// inputs to strings, which Step.Branch expects: YAML reads a name such as 1 as a number.
func (r *reader) branchTargets(s *Step) (targets []*Step) {
	follow := func(at document.Spot, m map[string]any, key string) {
		if m[key] != nil {
			name := toText(m[key])
			m[key] = name
			targets = append(targets, r.target(at.Key(key), s, name))
		}
	}

	at := r.sources[s].at.Key("inputs")
	choices, _ := s.Inputs["Choices"].([]any)
	for i, choice := range choices {
		m, _ := choice.(map[string]any)
		follow(at.Key("Choices").Item(i), m, "NextStep")
	}
	follow(at, s.Inputs, "Default")
	return targets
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

// declaredNames returns the valid names of parameters or variables, sorted.
func declaredNames(declared map[string]document.Parameter) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(declared)), func(name string) bool { return !isName(name) })
}
