package runbook

// This file checks the references in a runbook's inputs before it runs. They have these forms:
//
//	{{ Service }}           a parameter of the runbook
//	{{ check.Output }}      an output of the step check
//	{{ variable:count }}    a variable
//	{{ ssm:/app/port }}     a stored parameter
//	{{ global:DATE }}       one of systemVariables
//
// A script can also contain the templates of other tools, so not everything in braces is a reference.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/lib/lazyregexp"
)

// braced matches a reference, and also what is probably meant as one.
var braced = lazyregexp.New(`\{\{\s*(\w[\w.:/\[\]-]*)\s*\}\}`)

// isRuntimeReference reports whether {{name}} is treated as a reference at run time.
func isRuntimeReference(name string) bool { return placeholder.MatchString("{{" + name + "}}") }

// isTemplateWord reports whether name is a Go template keyword. Such a name is a reference
// only if the runbook declares it.
func isTemplateWord(name string) bool { return name == "end" || name == "else" }

// eachReference visits the names in braces in a value, in a fixed order.
func eachReference(at document.Spot, v any, visit func(at document.Spot, name string)) {
	switch v := v.(type) {
	case string:
		for _, m := range braced.FindAllStringSubmatch(v, -1) {
			visit(at, m[1])
		}
	case []any:
		for i, item := range v {
			eachReference(at.Item(i), item, visit)
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			eachReference(at.Key(key), v[key], visit)
		}
	}
}

// referencesIn returns the names that a value refers to.
func referencesIn(v any) (names []string) {
	eachReference(document.Spot{}, v, func(_ document.Spot, name string) {
		if isRuntimeReference(name) {
			names = append(names, name)
		}
	})
	return names
}

var systemVariables = []string{
	"automation:EXECUTION_ID", "global:ACCOUNT_ID", "global:AWS_PARTITION", "global:DATE", "global:DATE_TIME", "global:REGION",
}

// pseudoParameters are those of a maintenance window's task.
var pseudoParameters = []string{"RESOURCE_ID", "TARGET_ID"}

func (r *reader) checkReferences() {
	for _, s := range r.rb.Steps {
		eachReference(r.sources[s].at.Key("inputs"), s.Inputs, func(at document.Spot, name string) { r.checkReference(at, s, name) })
	}
}

// checkReference validates a reference. in is the step that contains it, or nil if it is in a
// default value.
func (r *reader) checkReference(at document.Spot, in *Step, name string) {
	if r.tooManyFailures() {
		return
	}

	switch {
	case strings.Contains(name, ":"):
		r.checkPrefixedReference(at, name)
	case !isRuntimeReference(name):
		r.checkMalformedReference(at, name)
	case strings.Contains(name, "."):
		if from := r.markOutputUsed(at, name); from != nil && !r.canPrecede(from, in) {
			r.Fail(at, "%.64s has no value here, because that step cannot run before this one", name)
		}
	default:
		r.useParameter(at, name)
	}
}

// checkPrefixedReference validates a reference of the form KIND:NAME.
func (r *reader) checkPrefixedReference(at document.Spot, name string) {
	kind, rest, _ := strings.Cut(name, ":")
	isStoredParameter := kind == "ssm" && isRuntimeReference(name)
	if isStoredParameter || slices.Contains(systemVariables, name) {
		return // these need no declaration
	}

	switch kind {
	case "ssm-secure", "fleet-secret":
		r.Fail(at, "a runbook cannot read secrets: put {{ssm-secure:%.64s}} in a document, and run that with %s", rest, ActionCommand)
	case "variable":
		if _, declared := r.rb.Variables[rest]; !declared {
			r.Fail(at, "unknown variable %.64q: %s", rest, suggest(rest, declaredNames(r.rb.Variables)))
		}
	default:
		forms := slices.Concat([]string{"variable:NAME", "ssm:NAME"}, systemVariables)
		r.Fail(at, "unknown reference %.64q: %s", name, suggest(name, forms))
	}
}

// useParameter records that a parameter is used, and reports an error if it is not declared.
func (r *reader) useParameter(at document.Spot, name string) {
	r.needed[name] = true
	if _, isParameter := r.rb.Parameters[name]; isParameter || isTemplateWord(name) {
		return
	}

	_, isVariable := r.rb.Variables[name]
	switch {
	case isVariable:
		r.Fail(at, "unknown parameter %.64q: did you mean variable:%.64s?", name, name)
	case slices.Contains(pseudoParameters, name):
		r.Fail(at, "unknown parameter %q: declare a parameter for the host, and let rate control or the window's task set it", name)
	default:
		r.Fail(at, "unknown parameter %.64q: %s", name, suggest(name, declaredNames(r.rb.Parameters)))
	}
}

// checkMalformedReference checks a {{name}} that is not a valid reference, such as {{Hosts[0]}}. If
// it starts with the name of a step or parameter, it is rejected as a likely mistake. Otherwise it
// is assumed to be another tool's template syntax.
func (r *reader) checkMalformedReference(at document.Spot, name string) {
	first := name
	if end := strings.IndexAny(name, ".["); end >= 0 {
		first = name[:end]
	}

	switch _, isParameter := r.rb.Parameters[first]; {
	case isParameter && first != name:
		r.Fail(at, "invalid reference %.64q: a reference cannot select part of a parameter", name)
	case r.rb.Step(first) == nil:
		return
	case strings.Contains(first, "-"):
		r.Fail(at, "invalid reference %.64q: replace the hyphens in the step's name with underscores", name)
	default:
		r.Fail(at, "invalid reference %.64q: expected STEP.OUTPUT; select part of a result in that step's outputs", name)
	}
}

// canPrecede reports whether the step earlier can run before the step later. It also returns
// true if later is unreachable, because that step gets a warning of its own.
func (r *reader) canPrecede(earlier, later *Step) bool {
	if r.stepsReachableFrom(earlier, nil)[later] {
		return true
	}

	first := r.rb.Steps[0]
	reachable := later == first || r.stepsReachableFrom(first, nil)[later]
	return !reachable
}

// markOutputUsed records that STEP.OUTPUT is used. It returns the step, or nil if there is no such output.
func (r *reader) markOutputUsed(at document.Spot, reference string) *Step {
	name, output, _ := strings.Cut(reference, ".")
	s := r.rb.Step(name)
	if _, isParameter := r.rb.Parameters[name]; s == nil && isParameter {
		r.Fail(at, "invalid reference %.64q: a reference cannot select part of a parameter", reference)
		return nil
	}
	if s == nil {
		r.Fail(at, "unknown step %.64q: %s", name, suggest(name, r.stepNames()))
		return nil
	}

	known := slices.Clone(actionRules[s.Action].outputs)
	if s.Action == ActionLoop && s.Inputs["Iterators"] == nil && s.Inputs["LoopCondition"] != nil {
		known = []string{"CurrentIteration"} // a loop without a list has no current item
	}
	for _, o := range s.Outputs {
		known = append(known, o.Name)
	}

	switch {
	case r.sources[s].rejected: // its outputs are unknown, and it already has an error
	case slices.Contains(known, output):
		if i, found := slices.BinarySearch(s.Used, output); !found {
			s.Used = slices.Insert(s.Used, i, output)
		}
		return s
	case actionRules[s.Action].selects && document.Meant(output, known) == "":
		// The name is not a typo for a known output, and this action lets the author declare more.
		r.Fail(at, "the step %.64s has no output %.64q: declare it in that step's outputs", name, output)
	default:
		r.Fail(at, "the step %.64s has no output %.64q: %s", name, output, suggest(output, known))
	}
	return nil
}

// readOutputs reads the outputs of the runbook.
func (r *reader) readOutputs(list document.Spot, v any) {
	for i, item := range r.list(list, v) {
		if r.tooManyFailures() {
			return
		}

		text, _ := item.(string)
		text = strings.Trim(text, "{} ")
		if !strings.Contains(text, ".") {
			r.Fail(list.Item(i), "expected STEP.OUTPUT")
			continue
		}

		step := r.markOutputUsed(list.Item(i), text)
		if step != nil && !slices.Contains(r.rb.Outputs, text) {
			r.rb.Outputs = append(r.rb.Outputs, text)
		}
	}
}
