package document

import "slices"

// anyAction makes StepsOf return all steps.
const anyAction = ""

// StepsOf returns the resolved steps with one of these actions that a command runs on a
// platform, including those of the documents it carries. Documents that a host
// reads from a file are not known in advance and are left out.
func StepsOf(d *Document, parameters map[string][]string, platform string, actions ...string) ([]Step, error) {
	if _, err := ExecutionSeconds(d, parameters); err != nil { // called to enforce the nesting limit
		return nil, err
	}
	return stepsOf(d, parameters, CarriedBy(parameters), platform, actions)
}

// MayRun reports whether StepsOf can find one of the actions, without resolving parameters.
func (d *Document) MayRun(actions ...string) bool {
	return slices.ContainsFunc(d.Steps, func(s Step) bool { return s.runsDocument() || slices.Contains(actions, s.Action) })
}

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

		in, err := s.Document(find)
		if !s.runsDocument() || err != nil || in.Local {
			continue
		}
		content, err := find(Documents, in.Path)
		if err != nil {
			return nil, err
		}
		inner, err := Parse(content)
		if err != nil {
			return nil, err
		}
		more, err := stepsOf(inner, in.Parameters, find, platform, actions)
		if err != nil {
			return nil, err
		}
		found = append(found, more...)
	}
	return found, nil
}
