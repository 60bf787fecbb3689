package document

// A document that declares the parameter Check promises a dry run, which is called a check. This file
// warns the author about steps that would change a host nevertheless.
//
// A resource step, such as fleet:file, honors a check through its input check. If the author omits
// that input, hosts of release 0.4.0 or later can imply it from the parameter, but older hosts cannot.
// A step is called recent if it needs release 0.4.0, and late if it needs 0.5.0.

import (
	"slices"

	"fleet/node/spec/actions"
)

// lintCheck finds the steps that ignore the parameter Check whatever the other parameters are.
func (d *Document) lintCheck() (all []Problem) {
	if _, declared := d.Parameters["Check"]; !declared {
		return nil
	}
	duringCheck := &resolver{doc: d, values: map[string]any{"Check": true}}
	someStepHasInput := slices.ContainsFunc(d.Steps, func(s Step) bool { return isTemplate(s.Inputs["check"]) })

	for _, s := range d.Steps {
		if s.usesCheck() {
			continue
		}

		receivesCheck := !s.runsDocument() // this step does not pass Check to a nested document
		if !s.omitsOriginalCheckInput() {
			if s.ignoresCheckOnAllHosts(duringCheck) {
				all = append(all, s.ignoredCheckWarning(receivesCheck))
			}
			continue
		}

		// If no step has the input, the author relies on current hosts, and one note is enough.
		if !someStepHasInput && len(all) > 0 {
			continue
		}
		if duringCheck.impliesCheck(&s) {
			warning := s.missingCheckWarning()
			warning.Advice = !someStepHasInput
			all = append(all, warning)
		} else {
			all = append(all, s.ignoredCheckWarning(receivesCheck))
		}
	}
	return all
}

// omitsOriginalCheckInput reports whether a resource step lacks the input check, and can run on a
// host older than 0.4.0. A recent or late step requires a newer host, which can imply the input.
func (s *Step) omitsOriginalCheckInput() bool {
	return s.hasCheckMode() && s.Inputs["check"] == nil && !s.isRecent() && !s.hasLateCheckMode()
}

// ignoresCheckOnAllHosts reports whether a step that does not refer to Check can change even a
// current host during a check. duringCheck resolves its document with Check set to true.
func (s *Step) ignoresCheckOnAllHosts(duringCheck *resolver) bool {
	input := s.Inputs["check"]
	switch {
	case s.readOnly():
		return false
	case s.hasLateCheckMode() && input == nil && !duringCheck.checkIsDryRun():
		return true // the document uses Check for something else, so the input is not implied
	case s.hasCheckMode():
		return input != nil && !isTemplate(input) // a constant, such as check: false
	default:
		return actions.CheckRules[s.Action] != actions.ChangesNothing
	}
}

// ignoredCheckWarning describes a step that can change a host during a check. receivesCheck is
// false if Check is not passed to its document.
func (s *Step) ignoredCheckWarning(receivesCheck bool) Problem {
	advice := `skip it with precondition: {StringEquals: ["{{ Check }}", "False"]}`
	switch {
	case !receivesCheck:
		advice = `pass Check: "{{ Check }}" in documentParameters, or ` + advice + " on the step that runs this document"
	case s.hasCheckMode():
		advice = `set the input check: "{{ Check }}"`
	case actions.All[s.Action].Shell != "":
		advice = "test {{ Check }} in the script, or " + advice
	}
	return s.spot.warning("step %s can change the host during a check; %s", s.Name, advice)
}

func (s *Step) missingCheckWarning() Problem {
	return s.spot.warning(`step %s ignores Check on hosts older than 0.4.0; add the input check: "{{ Check }}"`, s.Name)
}
