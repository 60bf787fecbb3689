package document

import "slices"

// anyAction makes StepsOf return all steps.
const anyAction = ""

// StepsOf returns the resolved steps with one of these actions that a command runs on a platform.
//
// A step can run another document. If that document is embedded in the command's parameters, its
// steps are included. If the host reads it from a file, they are not known in advance and are left out.
func StepsOf(d *Document, parameters map[string][]string, platform string, actions ...string) ([]Step, error) {
	// ExecutionSeconds validates the steps and limits their nesting, which bounds the recursion below.
	if _, err := ExecutionSeconds(d, parameters); err != nil {
		return nil, err
	}
	return stepsOf(d, parameters, CarriedBy(parameters), platform, actions)
}

// MayRun reports whether StepsOf can find one of the actions, without resolving parameters.
func (d *Document) MayRun(actions ...string) bool {
	return slices.ContainsFunc(d.Steps, func(s Step) bool { return s.runsDocument() || slices.Contains(actions, s.Action) })
}

// stepsOf is the recursive part of StepsOf. find looks up the content that the command embeds.
func stepsOf(d *Document, parameters map[string][]string, find Find, platform string, actions []string) (found []Step, err error) {
	steps, _, err := Resolve(d, parameters, find)
	if err != nil {
		return nil, err
	}

	for _, s := range steps {
		if !s.appliesTo(platform) {
			continue
		}
		if slices.Contains(actions, s.Action) || slices.Contains(actions, anyAction) {
			found = append(found, s)
		}

		if !s.runsDocument() {
			continue
		}
		call, err := s.Document(find)
		if err != nil {
			continue // the step's inputs are invalid, so it runs no nested steps
		}
		if call.Local {
			continue // only the host can read the document
		}

		content, err := find(Documents, call.Path)
		if err != nil {
			return nil, err
		}
		nested, err := Parse(content)
		if err != nil {
			return nil, err
		}
		more, err := stepsOf(nested, call.Parameters, find, platform, actions)
		if err != nil {
			return nil, err
		}
		found = append(found, more...)
	}
	return found, nil
}
