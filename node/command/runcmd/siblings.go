package runcmd

import "fleet/node/document"

// Siblings lets a plugin run several steps of a document together. The first of them does all
// the work, and the others report what it left in Results.
type Siblings struct {
	Steps   []*document.Step // the steps of the document whose preconditions hold
	Results map[*document.Step]Result
	Secrets map[*document.Step][]string // the values that each step has used, for others to mask
}

// Result is the result of a step that ran early.
type Result struct {
	Outcome
	Stdout string
}

// NewSiblings returns the Siblings for one run of a document's steps.
func NewSiblings(steps []document.Step) Siblings {
	s := Siblings{Results: map[*document.Step]Result{}, Secrets: map[*document.Step][]string{}}
	for i := range steps {
		if outcomeWithoutRunning(steps[i:], nil, pluginAvailable, platform()) == nil {
			s.Steps = append(s.Steps, &steps[i])
		}
	}
	return s
}
