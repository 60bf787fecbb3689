package runbook

// This file validates the inputs whose values are known before a run. It uses the functions
// that evaluate a step, so that validation and execution agree.
//
// For example, a sleep step with "Duration: soon" is rejected here. "Duration: {{ Delay }}" is a
// reference, which has no value yet, so it is checked only when the step runs.
//
// r.Fail records a problem and checking continues. at is a position in the file, for messages.

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

var errNotYetKnown = errors.New("not known before a run")

// validationScope is the Scope for validation, in which no reference has a value yet.
func validationScope(string) (Value, error) { return Value{}, errNotYetKnown }

// endOfTime is the start time used to validate sleep steps, so that no Timestamp is rejected
// as too far in the future.
var endOfTime = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)

// errorBeforeRun adapts a method of Step for reportInputErrors.
func errorBeforeRun[T any](evaluate func(*Step, Scope) (T, error)) func(*Step) error {
	return func(s *Step) error {
		_, err := evaluate(s, validationScope)
		return err
	}
}

func (r *reader) checkValues(s *Step) {
	at := r.sources[s].at.Key("inputs")
	switch s.Action {
	case ActionCommand, ActionScript, ActionWebhook:
		r.reportInputErrors(s, errorBeforeRun((*Step).releasedCommand))
		r.reportInputErrors(s, errorBeforeRun((*Step).Hosts))
		r.checkDocument(at, s)
	case ActionRunbook:
		r.reportInputErrors(s, errorBeforeRun((*Step).Child))
		r.reportInputErrors(s, errorBeforeRun((*Step).Hosts))
		r.checkDocument(at, s)
	case ActionLock:
		r.checkLock(at, s)
	case ActionSleep:
		r.reportInputErrors(s, func(s *Step) error {
			_, err := s.Wake(validationScope, endOfTime)
			return err
		})
	case ActionApprove:
		r.reportInputErrors(s, func(s *Step) error {
			_, _, err := s.Approval(validationScope)
			return err
		})
	case ActionVariable:
		r.reportInputErrors(s, func(s *Step) error {
			_, _, err := s.Assign(r.rb, validationScope)
			return err
		})
	case ActionLoop:
		r.checkLoop(at, s)
	case ActionBranch:
		r.checkChoices(at.Key("Choices"), s.Inputs["Choices"])
	case ActionAPI, ActionAssert, ActionWait, ActionTags:
		r.checkCall(at, s)
	}
}

// standIns replace required inputs that are invalid or not yet known, so that the others are checked.
var standIns = map[string]any{
	"DocumentName":        "x",
	"IntegrationName":     "x",
	"Handler":             "x",
	"Runtime":             "PowerShell",
	"Approvers":           fleet.RolePrefix + "x",
	"TargetParameterName": "x",
	"TargetMaps":          []any{map[string]any{}},
}

// maxTrials limits how often one step is evaluated. Any remaining errors are found at run time.
const maxTrials = 32

// reportInputErrors reports the errors in a step's inputs. Evaluation stops at the first error, so
// it works on a copy of the step, removes or replaces the failing input, and evaluates again. An
// input with a reference fails with errNotYetKnown, and is skipped in the same way without a report.
func (r *reader) reportInputErrors(s *Step, evaluate func(*Step) error) {
	rule := actionRules[s.Action]

	// The loop changes both the inputs and the map of parameters within them, so copy both.
	trial := *s
	trial.Inputs = maps.Clone(s.Inputs)
	writtenParameters, _ := s.Inputs["Parameters"].(map[string]any)
	trialParameters := maps.Clone(writtenParameters)
	if trialParameters != nil {
		trial.Inputs["Parameters"] = trialParameters
	}

	replaced := map[string]bool{}
	for range maxTrials {
		err := evaluate(&trial)
		if err == nil {
			return
		}

		input, parameter, at, text := r.locate(s, err)
		if replaced[input] {
			return // the error is about the stand-in, which the author did not write
		}

		// filterInputKeys has already reported the required inputs that are missing.
		required := slices.Contains(rule.required, input) || slices.Contains(rule.oneOf, input)
		missing := required && s.Inputs[input] == nil
		if !missing && !errors.Is(err, errNotYetKnown) {
			r.Fail(at, "%s", text)
		}

		// Remove only the failing parameter, if there is one, so that the others are still checked.
		if parameter != "" && trialParameters[parameter] != nil {
			delete(trialParameters, parameter)
		} else {
			trial.Inputs[input] = standIns[input] // nil, and so absent, if it has no stand-in
			replaced[input] = true
		}
	}
}

// locate parses an evaluator error of the form "INPUT: [PARAMETER: ]TEXT", and also returns
// the source position that it refers to.
func (r *reader) locate(s *Step, err error) (input, parameter string, at document.Spot, text string) {
	input, text, _ = strings.Cut(err.Error(), ": ")
	at = r.sources[s].at.Key("inputs").Key(input)
	if input != "Parameters" {
		return input, "", at, text
	}

	// TEXT can contain colons too, so its start counts as a parameter only if the step has that one.
	parameters, _ := s.Inputs[input].(map[string]any)
	name, rest, _ := strings.Cut(text, ": ")
	if parameters[name] != nil {
		return input, name, at.Key(name), rest
	}
	return input, "", at, text
}

// literal returns an input that is a text without references.
func literal(v any) (string, bool) {
	text, ok := v.(string)
	return text, ok && len(referencesIn(text)) == 0
}

// isReference reports whether an input is one reference, and can thus be of any type.
func isReference(v any) bool {
	text, _ := v.(string)
	text = strings.TrimSpace(text)
	return text != "" && placeholder.FindString(text) == text
}

var reservedName = lazyregexp.New(`^(?i:aws-|fleet-|amazon-)`)

// checkDocument checks that a DocumentName with a reserved prefix, such as AWS-, names a
// built-in document that the step can run.
func (r *reader) checkDocument(at document.Spot, s *Step) {
	written, ok := literal(s.Inputs["DocumentName"])
	if !ok {
		return
	}
	name, _ := fleet.CutSelector(document.NameOf(strings.TrimSpace(written)))
	if !reservedName.MatchString(name) {
		return
	}

	versions := document.BuiltinVersions(name)
	isBuiltIn := versions != nil
	advice := document.Equivalent(name)
	nameAt := at.Key("DocumentName")
	switch {
	case s.Action == ActionRunbook && isBuiltIn:
		r.Fail(nameAt, "%s is a Command document: run it with %s", name, ActionCommand)
	case s.Action == ActionRunbook:
		r.Fail(nameAt, "the runbook %.128q needs AWS, and no runbook is built in: store your own under another name", name)
	case !isBuiltIn && advice != "":
		r.Fail(nameAt, "the document %.128q needs AWS: %s", name, advice)
	case !isBuiltIn:
		r.Fail(nameAt, "the document %.128q is not built in: %s", name, suggest(name, document.BuiltinNames()))
	case s.Action == ActionCommand:
		newest := versions[len(versions)-1]
		r.checkBuiltinCommand(at, s, name, newest)
	}
}

// checkBuiltinCommand checks a step's parameters against the content of the built-in document that it runs.
func (r *reader) checkBuiltinCommand(at document.Spot, s *Step, name string, content []byte) {
	if r.builtins[name] == nil {
		r.builtins[name], _ = document.Parse(content) // TestBuiltin checks that each is valid
	}

	// Parameters can itself be a reference, whose keys are not known yet.
	given, isMap := s.Inputs["Parameters"].(map[string]any)
	keysKnown := isMap || s.Inputs["Parameters"] == nil
	if d := r.builtins[name]; d != nil && keysKnown {
		r.checkDocumentParameters(at.Key("Parameters"), given, name, d)
	}
}

// secondsPattern is the start of the allowedPattern of the built-in documents' timeouts. An error
// that quotes this regular expression is hard to read, so it is replaced with the range in words.
const secondsPattern = "^([5-9]|[1-9][0-9]{1,4}|1[0-6]"

func (r *reader) checkDocumentParameters(at document.Spot, given map[string]any, name string, d *document.Document) {
	declared := slices.Sorted(maps.Keys(d.Parameters))
	for _, key := range slices.Sorted(maps.Keys(given)) {
		p, known := d.Parameters[key]
		switch {
		case given[key] == nil:
			continue
		case !known:
			r.Fail(at.Key(key), "unknown parameter of %s: %s", name, suggest(key, declared))
		case len(referencesIn(given[key])) == 0:
			err := p.Check(Value{Data: given[key]}.Texts())
			if mismatch, ok := errors.AsType[document.PatternError](err); ok && strings.HasPrefix(mismatch.Pattern, secondsPattern) {
				r.Fail(at.Key(key), "expected 5 to 172800 seconds")
			} else if err != nil {
				r.Fail(at.Key(key), "%v", err)
			}
		}
	}

	for _, key := range declared {
		if d.Parameters[key].Default == nil && given[key] == nil {
			r.Fail(at, "%s requires the parameter %s", name, key)
		}
	}
}

var iteratorTypes = []string{"String", "Integer", "Boolean", "StringMap"}

func (r *reader) checkLoop(at document.Spot, s *Step) {
	if condition := s.Inputs["LoopCondition"]; condition != nil {
		r.checkCondition(at.Key("LoopCondition"), condition)
	}

	if itemType, ok := literal(s.Inputs["IteratorDataType"]); ok && !slices.Contains(iteratorTypes, itemType) {
		r.Fail(at.Key("IteratorDataType"), "unknown type %.64q: %s", itemType, suggest(itemType, iteratorTypes))
	} else {
		r.reportInputErrors(s, errorBeforeRun((*Step).Items))
	}

	r.reportInputErrors(s, func(s *Step) error {
		const iterationsDone = 0
		_, err := s.Repeats(validationScope, iterationsDone)
		return err
	})
}

func (r *reader) checkChoices(list document.Spot, v any) {
	choices, _ := v.([]any)
	if v != nil && len(choices) == 0 {
		r.Fail(list, "expected a list of at least one choice")
	}
	for i, choice := range choices {
		if m := r.Object(list.Item(i), choice); m != nil {
			r.require(list.Item(i), m, "NextStep")
			delete(m, "NextStep") // m is a copy, and the rest of it is the condition
			r.checkCondition(list.Item(i), m)
		}
	}
}

func (r *reader) checkCondition(at document.Spot, condition any) {
	if err := CheckCondition(condition); err != nil {
		r.Fail(at, "%s", strings.TrimPrefix(err.Error(), "condition: "))
	}
	if expectsFinalNewline(condition) {
		r.Warn(at, "unlike in SSM, a command's Output does not end with a newline: remove it from the comparison")
	}
}

// expectsFinalNewline reports whether any part of a condition compares a step's output with a text
// that ends with a newline. SSM keeps the final newline of an output and fleet removes it, so a
// comparison such as StringEquals: "active\n" would never be true here.
func expectsFinalNewline(condition any) bool {
	if list, isList := condition.([]any); isList {
		return slices.ContainsFunc(list, expectsFinalNewline)
	}

	fields, _ := condition.(map[string]any) // nil for a single value
	isOutput := func(reference string) bool { return strings.Contains(reference, ".") }
	readsOutput := slices.ContainsFunc(referencesIn(fields["Variable"]), isOutput)
	for operator, operand := range fields {
		if stringOperators[operator] != nil {
			return readsOutput && strings.HasSuffix(toText(operand), "\n")
		}
		if expectsFinalNewline(operand) { // the operand of And, Or or Not
			return true
		}
	}
	return false
}

var relativeSelector = lazyregexp.New(`^[A-Za-z_]`)

// normalizeSelector checks a selector, and returns it with the "$." that SSM lets a runbook omit.
func (r *reader) normalizeSelector(at document.Spot, text string) string {
	if relativeSelector.MatchString(text) {
		text = "$." + text
	}
	if err := CheckSelector(text); err != nil {
		r.Fail(at, "%v", err)
	}
	return text
}
