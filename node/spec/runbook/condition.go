package runbook

// This file evaluates the conditions of branches, loops and assertions, such as:
//
//	And:
//	  - {Variable: "{{ check.Status }}", StringEquals: Success}
//	  - Not: {Variable: "{{ Count }}", NumericGreater: 3}
//
// The same code validates a condition before a run. The evaluator then has no scope to look up
// references in, and only its error matters. e.fail records the first error, and evaluation continues.

import (
	"encoding/json"
	"maps"
	"math/big"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

var (
	stringOperators = map[string]func(variable, operand string) bool{
		"StringEquals":     func(a, b string) bool { return a == b },
		"EqualsIgnoreCase": strings.EqualFold,
		"StartsWith":       strings.HasPrefix,
		"EndsWith":         strings.HasSuffix,
		"Contains":         strings.Contains,
	}

	// numericOperators maps each operator to the Cmp results that satisfy it.
	numericOperators = map[string][]int{
		"NumericEquals":          {0},
		"NumericGreater":         {1},
		"NumericLesser":          {-1},
		"NumericGreaterOrEquals": {0, 1},
		"NumericLesserOrEquals":  {-1, 0},
	}

	decimalNumber = lazyregexp.New(`^[+-]?(\d{1,100}(\.\d{0,100})?|\.\d{1,100})([eE][+-]?\d{1,3})?$`)
)

// CheckCondition checks a Choice without its NextStep, or a LoopCondition. It resolves no reference.
func CheckCondition(condition any) error {
	e := &evaluator{input: "condition"}
	e.evalCondition(condition)
	return e.err
}

// evalCondition evaluates a condition. If e.scope is nil, it only validates the condition.
func (e *evaluator) evalCondition(condition any) bool {
	fields, ok := condition.(map[string]any)
	if !ok {
		e.fail("expected a map with Variable and an operator, got %s", describeData(condition))
		return false
	}

	keys := slices.Sorted(maps.Keys(fields))
	operators := slices.DeleteFunc(keys, func(key string) bool { return key == "Variable" })
	if len(operators) != 1 {
		e.fail("expected exactly one operator, got %.200q; combine conditions with And or Or", operators)
		return false
	}

	operator := operators[0]
	variable, hasVariable := fields["Variable"]
	isLogical := operator == "And" || operator == "Or" || operator == "Not"
	isComparison := stringOperators[operator] != nil || numericOperators[operator] != nil || operator == "BooleanEquals"
	switch {
	case isLogical && hasVariable:
		e.fail("Variable belongs inside of %s", operator)
	case operator == "Not":
		return !e.evalCondition(fields[operator])
	case isLogical:
		return e.combine(operator, fields[operator])
	case !isComparison:
		names := slices.Sorted(maps.Keys(stringOperators))
		names = append(names, slices.Sorted(maps.Keys(numericOperators))...)
		e.fail("unknown operator %.64q: expected And, Or, Not, BooleanEquals, %s", operator, strings.Join(names, ", "))
	case !hasVariable:
		e.fail("%s requires a Variable", operator)
	default:
		left := e.operand(operator, variable)
		right := e.operand(operator, fields[operator])
		return e.compare(operator, left, right)
	}
	return false
}

// combine evaluates And or Or with short-circuiting.
func (e *evaluator) combine(operator string, input any) bool {
	conditions, _ := input.([]any)
	if len(conditions) == 0 {
		e.fail("%s requires a list of conditions", operator)
	}

	for _, c := range conditions {
		holds := e.evalCondition(c)
		switch {
		case e.scope == nil:
			continue // validation must visit every condition
		case operator == "Or" && holds:
			return true
		case operator == "And" && !holds:
			return false
		}
	}
	return operator == "And" // all conditions of an And hold, or none of an Or
}

// operand returns one side of a comparison as text, in a form that the operator accepts.
func (e *evaluator) operand(operator string, input any) string {
	written, isText := input.(string)
	refers := isText && placeholder.MatchString(written)
	if refers && e.scope == nil {
		return "0" // a placeholder; validation ignores the outcome
	}

	subject := "" // names the reference in an error
	if refers {
		input = e.value(input).Data
		subject = " from " + describeData(written)
	}

	text := toText(input)
	switch input.(type) {
	case nil, []any, map[string]any:
		e.fail("%s compares single values, got %s%s", operator, describeData(input), subject)
	}
	if stringOperators[operator] != nil {
		return text
	}

	text = strings.ToLower(strings.TrimSpace(text))
	if operator == "BooleanEquals" && text != "true" && text != "false" {
		e.fail("%s expects true or false, got %s%s", operator, describeData(input), subject)
	} else if operator != "BooleanEquals" && !decimalNumber.MatchString(text) {
		e.fail("%s expects a number, got %s%s", operator, describeData(input), subject)
	}
	return text
}

func (e *evaluator) compare(operator, a, b string) bool {
	switch {
	case e.err != nil:
		return false
	case stringOperators[operator] != nil:
		return stringOperators[operator](a, b)
	case numericOperators[operator] != nil:
		order, ok := compareNumbers(a, b)
		return ok && slices.Contains(numericOperators[operator], order)
	}
	return a == b // BooleanEquals
}

// compareNumbers is exact, also beyond what a float64 holds.
func compareNumbers(a, b string) (order int, ok bool) {
	var x, y big.Rat
	if !decimalNumber.MatchString(a) || !decimalNumber.MatchString(b) {
		return 0, false
	}
	_, okX := x.SetString(a)
	_, okY := y.SetString(b)
	return x.Cmp(&y), okX && okY
}

// Branch returns the name of the step that an ActionBranch step chooses, or "" for its Next.
func (s *Step) Branch(scope Scope) (string, error) {
	e := &evaluator{scope: scope}
	choices, _ := e.selectInput(s.Inputs, "Choices").([]any)
	for _, choice := range choices {
		condition, _ := choice.(map[string]any)
		next, _ := condition["NextStep"].(string)
		condition = maps.Clone(condition)
		delete(condition, "NextStep")
		if e.evalCondition(condition) {
			return resultOrError(e, next)
		}
	}
	next, _ := s.Inputs["Default"].(string)
	return resultOrError(e, next)
}

// Holds returns nil if the value that PropertySelector selects from response is one of
// DesiredValues, and otherwise an error that shows the value. If a list is selected, every
// item must match.
func (s *Step) Holds(scope Scope, response any) error {
	e := &evaluator{scope: scope}
	selector := e.evalTrustedScalar(e.selectInput(s.Inputs, "PropertySelector"))
	desired := e.value(e.selectInput(s.Inputs, "DesiredValues")).Texts()
	if len(desired) > maxDesired {
		e.fail("%d values exceed the limit of %d", len(desired), maxDesired)
	}
	if e.err != nil {
		return e.err
	}

	selected, err := Select(selector, response)
	if err != nil {
		return err
	}
	found, isList := selected.([]any)
	if !isList || len(found) == 0 {
		found = []any{selected} // an empty list is compared as a value, so that it does not always pass
	}

	matched := map[string]bool{} // cache, because a selector can return the same value many times
	for _, data := range found {
		key := toJSON(data)
		if !matched[key] && !isDesired(data, desired) {
			return fleet.Errorf(fleet.Invalid, "%s is %s, expected %.200s", selector, describeData(data), strings.Join(desired, " or "))
		}
		matched[key] = true
	}
	return nil
}

const maxDesired = 100

func isDesired(data any, desired []string) bool {
	text := toText(data)
	return slices.ContainsFunc(desired, func(want string) bool {
		switch data.(type) {
		case bool:
			return strings.EqualFold(text, want)
		case json.Number:
			if order, ok := compareNumbers(text, want); ok && order == 0 {
				return true
			}
		}
		return text == want
	})
}
