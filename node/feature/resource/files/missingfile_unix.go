//go:build unix

package files

// What a check can say about an edit of a file that does not exist.

import (
	"path"
	"slices"
	"strings"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/spec/actions"
)

// earlierStepMayCreate reports whether a file could appear before the task's step runs. In a check,
// the earlier steps have changed nothing.
func (s *fileStep) earlierStepMayCreate(file string) bool {
	if s.step.Nested() {
		return true // the steps of the outer document are not known here
	}

	// The transaction has the earlier items of this step too.
	for _, other := range s.tx.steps[:slices.Index(s.tx.steps, s)] {
		if mayCreate(other.step.Step, file) {
			return true
		}
	}
	return slices.ContainsFunc(stepsBefore(s.step.Siblings, s.member), func(step *document.Step) bool {
		items, _ := step.Items() // a step with an invalid list creates nothing
		return slices.ContainsFunc(items, func(item *document.Step) bool { return mayCreate(item, file) })
	})
}

func stepsBefore(siblings runcmd.Siblings, step *document.Step) []*document.Step {
	return siblings.Steps[:max(0, slices.Index(siblings.Steps, step))]
}

// mayCreate reports whether a step that does not repeat could create a file.
func mayCreate(step *document.Step, file string) bool {
	if !actions.All[step.Action].ChangesFiles() {
		// A package, a script or a service that starts can create any file.
		return actions.CheckRules[step.Action] != actions.ChangesNothing
	}

	in := inputsOf(step)
	own := path.Clean(in.Line("path"))
	switch state := in.Choice("state", ""); {
	case state == "absent":
		return false
	case step.Action == document.ActionTree, state == "link":
		return strings.HasPrefix(file, own+"/")
	case step.Action == document.ActionFile:
		return own == file
	}
	return own == file && in.Flag("create", false)
}
