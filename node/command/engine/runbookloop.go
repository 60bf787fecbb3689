package engine

// This file runs the loops of a runbook. A loop repeats its body for each item of a list, or while a
// condition holds. s is the loop as it was written, and r.e.Steps[i] is its record, which stays open
// while the steps of the body run. After the last of them, proceed calls iterate again.

import (
	"cmp"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
)

func isLoop(step *fleet.ExecutionStep) bool { return "aws:"+step.Action == runbook.ActionLoop }

// closeLoops ends the open loops that do not contain a step, which can be nil.
func (r *runbookRun) closeLoops(target *runbook.Step, status fleet.ExecutionStatus) {
	for i := range r.e.Steps {
		step := &r.e.Steps[i]
		if !isLoop(step) || step.Status.Final() {
			continue
		}
		if target == nil || !target.In(r.book.Step(step.Task)) {
			step.Status = status
			step.Ended = r.in.Time
		}
	}
}

// The state of a loop is kept in outputs with these suffixes. A runbook cannot refer to loopItems.
const (
	loopItems     = ".Iterators"
	loopIteration = ".CurrentIteration"
	loopItem      = ".CurrentIteratorValue"
)

func (r *runbookRun) startLoop(i int, s *runbook.Step) error {
	// The counter is part of the record even if the items are invalid, so itemsErr is checked last.
	items, itemsErr := s.Items(r.scope)
	values := map[string]runbook.Value{s.Name + loopIteration: valueOf(0, fleet.FromPerson)}
	if items != nil {
		values[s.Name+loopItems] = *items
	}
	setErr := r.set(values)
	if err := cmp.Or(itemsErr, setErr); err != nil {
		return err
	}
	return r.iterate(i, s)
}

// iterate starts the next iteration of the loop at step i, or ends it.
func (r *runbookRun) iterate(i int, s *runbook.Step) error {
	done := r.integer(s.Name + loopIteration)
	values, more, err := r.nextIteration(s, done)
	if err != nil {
		return err
	}

	if !more {
		r.finishLoop(i, s, done)
		return nil
	}
	if deadline := r.e.Steps[i].Deadline; deadline != 0 && r.in.Time >= deadline {
		r.endStep(i, fleet.ExecutionCutOff, errStepTimedOut(&r.e.Steps[i]))
		return nil
	}

	r.goTo(s.Body)
	return r.set(values)
}

// finishLoop ends the loop at step i successfully, after the given number of iterations.
func (r *runbookRun) finishLoop(i int, s *runbook.Step, iterations int) {
	r.dropValues(func(v fleet.RunValue) bool { return v.Name == s.Name+loopItems })

	var remark error
	if s.Unfinished(r.scope) {
		remark = fmt.Errorf("it stopped at MaxIterations %d, although its condition still holds", iterations)
	}
	r.endStep(i, fleet.ExecutionSuccess, remark)
}

// nextIteration reports whether a loop continues after done iterations, and returns its outputs
// for the next one.
func (r *runbookRun) nextIteration(s *runbook.Step, done int) (values map[string]runbook.Value, more bool, err error) {
	values = map[string]runbook.Value{s.Name + loopIteration: valueOf(done+1, fleet.FromPerson)}

	if items, found := r.value(s.Name + loopItems); found {
		list, _ := items.Data.([]any)
		if done >= len(list) {
			return nil, false, nil
		}
		values[s.Name+loopItem] = runbook.Value{Data: list[done], Origin: items.Origin}
		return values, true, nil
	}

	if done <= 0 { // a loop with a condition runs at least once
		return values, true, nil
	}
	more, err = s.Repeats(r.scope, done)
	return values, more, err
}
