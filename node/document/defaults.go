package document

// The action fleet:defaults sets onFailure for the steps after it:
//
//	- {action: "fleet:defaults", name: defaults, inputs: {onFailure: exit}}
//
// It is a step because earlier releases ignore an unknown key of a document, and would continue after
// a failure. They fail a step with an unknown action, and its own onFailure then ends the document.

import (
	"errors"
	"fmt"
	"slices"
)

// ActionDefaults sets the default inputs of later steps.
const ActionDefaults = "fleet:defaults"

var errDefaults = errors.New(ActionDefaults + " takes only the input onFailure: exit, and no precondition")

// isValidDefaults reports whether an unresolved step is written as in the example above.
func (s *Step) isValidDefaults() bool {
	return s.Precondition == nil && len(s.Inputs) == 1 && s.Inputs["onFailure"] == string(FailureExit)
}

// exitsByDefault reports whether step i, or one before it, is ActionDefaults.
func (d *Document) exitsByDefault(i int) bool {
	return slices.ContainsFunc(d.Steps[:i+1], func(s Step) bool { return s.Action == ActionDefaults })
}

// applyDefaults completes the resolved steps of d.
func (d *Document) applyDefaults(steps []Step) error {
	for i := range steps {
		if written := &d.Steps[i]; written.Action == ActionDefaults && !written.isValidDefaults() {
			return fmt.Errorf("step %s: %w", written.Name, errDefaults)
		}
		if steps[i].OnFailure == FailureContinue && d.exitsByDefault(i) {
			steps[i].OnFailure = FailureExit
		}
	}
	return nil
}
