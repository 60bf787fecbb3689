package document

// A document that declares the parameter Check promises a dry run, which is called a check. This file
// warns the author about steps that ignore it; checkrun.go keeps them from changing a host.
//
// A resource step, such as fleet:file, honors a check through its input check. If the author omits
// that input, hosts take it from the parameter, unless the document uses Check for something else.

import (
	"fleet/node/spec/actions"
)

// lintCheck finds the steps that ignore the parameter Check whatever the other parameters are.
func (d *Document) lintCheck() (all []Problem) {
	if _, declared := d.Parameters["Check"]; !declared {
		return nil
	}
	duringCheck := &resolver{doc: d, values: map[string]any{"Check": true}}

	for _, s := range d.Steps {
		if !s.usesCheck() && s.ignoresCheck(duringCheck) {
			receivesCheck := !s.runsDocument() // this step does not pass Check to a nested document
			all = append(all, s.ignoredCheckWarning(receivesCheck))
		}
	}
	return all
}

// ignoresCheck reports whether a step that does not refer to Check can change a host during a check.
// duringCheck resolves its document with Check set to true.
func (s *Step) ignoresCheck(duringCheck *resolver) bool {
	input := s.Inputs["check"]
	switch {
	case s.readOnly():
		return false
	case s.hasCheckMode() && input == nil:
		return !duringCheck.checkIsDryRun() // the input is implied only then
	case s.hasCheckMode():
		return !isTemplate(input) // a constant, such as check: false
	default:
		return actions.CheckRules[s.Action] != actions.ChangesNothing
	}
}

// ignoredCheckWarning describes a step that ignores Check. receivesCheck is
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
	return s.spot.warning("step %s does not support checks; %s", s.Name, advice)
}
