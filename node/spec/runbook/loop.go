package runbook

// A loop step runs its body either once for each item of the input Iterators, or for as long as
// the input LoopCondition holds.
//
// An evaluator records its first error and continues, so the functions here do not return after
// e.fail. resultOrError then discards their result, and returns that error.

import "fleet/node/document"

// maxIterations evaluates the input MaxIterations, which defaults to the highest allowed value.
func (e *evaluator) maxIterations(s *Step) int {
	const byDefault, lowest, highest = MaxIterations, 1, MaxIterations
	return e.integer(e.selectInput(s.Inputs, "MaxIterations"), byDefault, lowest, highest)
}

// Items returns the list over which a loop iterates, or nil if it has a LoopCondition.
func (s *Step) Items(scope Scope) (*Value, error) {
	if s.Inputs["Iterators"] == nil {
		return nil, nil
	}

	e := &evaluator{scope: scope}
	limit := e.maxIterations(s)
	itemType := document.Type(e.evalTrustedScalar(e.selectInput(s.Inputs, "IteratorDataType")))
	v := e.value(e.selectInput(s.Inputs, "Iterators"))

	data := v.Data
	if text, ok := data.(string); ok { // the list may be JSON text, such as a command's Output
		data, _ = fromJSON(text) // invalid JSON fails the list check below
	}
	list, ok := data.([]any)
	if !ok {
		e.fail("expected a list, got %s", describeData(v.Data))
	} else if len(list) > limit {
		e.fail("the list has %d items, but the loop is limited to %d iterations", len(list), limit)
	}

	// With an IteratorDataType, each item is converted like a parameter of that type.
	const unlimited = -1
	itemDeclaration := document.Parameter{Type: itemType, MaxItems: unlimited, MaxChars: unlimited}
	items := make([]any, len(list))
	for i, item := range list {
		if itemType == "" {
			items[i] = item
			continue
		}
		converted, err := convert(itemDeclaration, Value{Data: item})
		if err != nil {
			e.fail("item %d: %w", i+1, err)
		}
		items[i] = converted.Data
	}
	return resultOrError(e, &Value{Data: items, Origin: v.Origin})
}

// Repeats reports whether a loop with a LoopCondition should run again after done iterations.
// The first iteration always runs, and the loop stops at MaxIterations.
func (s *Step) Repeats(scope Scope, done int) (bool, error) {
	e := &evaluator{scope: scope}
	if done >= e.maxIterations(s) {
		return resultOrError(e, false)
	}
	again := done == 0 || e.evalCondition(e.selectInput(s.Inputs, "LoopCondition"))
	return resultOrError(e, again)
}

// Unfinished reports whether the LoopCondition of a loop that has ended still holds, which means
// that MaxIterations cut it short. That is only a remark in the step's result, so errors are ignored.
func (s *Step) Unfinished(scope Scope) bool {
	if s.Inputs["LoopCondition"] == nil {
		return false
	}
	e := &evaluator{scope: scope}
	holds := e.evalCondition(e.selectInput(s.Inputs, "LoopCondition"))
	return holds && e.err == nil
}
