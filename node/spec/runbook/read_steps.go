package runbook

// This file is the first of two passes over a runbook's steps, and builds each Step. A step can jump
// to a later one, so the names in its jumps are resolved in the second pass (read_links.go).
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
	onSuccess   []*Step        // the successors without onFailure and onCancel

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
		at = at.Named(s.Name) // later messages can identify the step by its name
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
	return s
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
		if m := r.Object(at, item); m != nil {
			s.Outputs = append(s.Outputs, r.readStepOutput(at, m, s))
		}
	}
}

// readStepOutput reads one output of s. A missing key is reported once, and not also as invalid.
func (r *reader) readStepOutput(at document.Spot, m map[string]any, s *Step) Output {
	r.rejectUnknownKeys(at, m, []string{"Name", "Selector", "Type"})
	r.require(at, m, "Name", "Selector", "Type")
	out := Output{
		Name:     r.Text(at, m, "Name"),
		Selector: r.Text(at, m, "Selector"),
		Type:     document.Type(r.Text(at, m, "Type")),
	}

	if m["Name"] != nil {
		r.checkName(at.Key("Name"), out.Name)
	}
	if out.Name != "" && slices.ContainsFunc(s.Outputs, func(o Output) bool { return o.Name == out.Name }) {
		r.Fail(at.Key("Name"), "duplicate output name %.64q", out.Name)
	}
	if m["Type"] != nil && !slices.Contains(outputTypes, string(out.Type)) {
		r.Fail(at.Key("Type"), "unknown type %.64q: %s", out.Type, suggest(string(out.Type), outputTypes))
	}
	if m["Selector"] != nil && !r.sources[s].rejected {
		out.Selector = r.normalizeSelector(at.Key("Selector"), out.Selector)
	}
	return out
}

// declaredNames returns the valid names of parameters or variables, sorted.
func declaredNames(declared map[string]document.Parameter) []string {
	names := slices.Sorted(maps.Keys(declared))
	isInvalid := func(name string) bool { return !isName(name) }
	return slices.DeleteFunc(names, isInvalid)
}
