package document

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Precondition is the condition for running a step, as a map from operator to arguments. SSM
// supports only StringEquals; other operators are kept, and make the step fail. For example:
//
//	precondition:
//	  StringEquals: [platformType, Linux]
type Precondition map[string][]Argument

// Argument is an operator's argument before and after parameter substitution.
type Argument struct{ Initial, Resolved string }

// hasParameter reports whether a document parameter was substituted into the argument.
func (a Argument) hasParameter() bool { return a.Initial != a.Resolved }

// platformType is the argument that represents the host's platform.
const platformType = "platformType"

// Met evaluates the precondition on a platform. As in SSM, there are three outcomes:
//
//   - met is true, and there are no problems: the step runs.
//   - met is false: the step is skipped, and problems includes the unsatisfied condition.
//   - met is true, but there are problems: the precondition is invalid. It counts as met so that
//     the step fails instead of being skipped.
func (p Precondition) Met(platform string) (met bool, problems []string) {
	met = true
	for _, operator := range slices.Sorted(maps.Keys(p)) {
		args := p[operator]
		switch {
		case operator != "StringEquals":
			problems = append(problems, fmt.Sprintf("unrecognized operator: %.64q", operator))
			continue
		case len(args) != 2:
			problems = append(problems, fmt.Sprintf("%q: operator accepts exactly 2 arguments", operator))
			continue
		}

		// The functions below expect platformType to come first.
		left, right := args[0], args[1]
		if right.Initial == platformType {
			left, right = right, left
		}
		if problem := stringEqualsProblem(left, right); problem != "" {
			problems = append(problems, fmt.Sprintf("%q: %s", operator, problem))
			continue
		}

		if !stringEquals(left, right, platform) {
			met = false
			// Show the unresolved arguments, because the values may be secrets.
			problems = append(problems, fmt.Sprintf("%q: [%.64s, %.64s]", operator, left.Initial, right.Initial))
		}
	}
	return met, problems
}

// ExcludesPlatform reports whether the precondition requires another operating system.
func (p Precondition) ExcludesPlatform(platform string) bool {
	met, _ := p.Met(platform)
	return !met && slices.ContainsFunc(p["StringEquals"], func(a Argument) bool { return a.Initial == platformType })
}

// stringEqualsProblem returns why SSM rejects these arguments of StringEquals, or "". Either left
// must be platformType, or an argument must have a parameter: otherwise the result would be constant.
func stringEqualsProblem(left, right Argument) string {
	testsPlatform := left.Initial == platformType
	switch {
	case left.Initial == right.Initial:
		return "operator's arguments can't be identical"
	case storeReference.MatchString(left.Initial), storeReference.MatchString(right.Initial):
		return "operator's arguments can't contain SSM parameters"
	case testsPlatform && right.hasParameter():
		return "the second argument for the platformType variable can't contain document parameters"
	case !testsPlatform && !left.hasParameter() && !right.hasParameter():
		return "at least one of operator's arguments must contain a valid document parameter"
	}
	return ""
}

// stringEquals compares two valid arguments. Only the name of a platform is case-insensitive.
func stringEquals(left, right Argument, platform string) bool {
	if left.Initial == platformType {
		return strings.EqualFold(right.Initial, platform)
	}
	return left.Resolved == right.Resolved
}
