package document

import (
	"slices"
	"strings"

	"fleet/node/spec/actions"
)

// platforms lists the platforms that a precondition can name.
var platforms = []string{PlatformLinux, PlatformMacOS, PlatformWindows}

// lint warns about constructs that are valid but behave unexpectedly, both here and in SSM.
func (d *Document) lint() (all []Problem) {
	warn := func(at spot, format string, args ...any) {
		if problem := at.warning(format, args...); !slices.Contains(all, problem) { // the items of a step share mistakes
			all = append(all, problem)
		}
	}

	// Advice is a warning about something that is often intended, so --strict accepts it.
	advise := func(at spot, format string, args ...any) {
		problem := at.warning(format, args...)
		problem.Advice = true
		all = append(all, problem)
	}

	for i := range d.Steps {
		s := &d.Steps[i]
		inputs := s.spot.key("inputs")
		for _, ref := range storeReferences(s.Inputs) {
			if _, err := storedName(ref); err != nil {
				warn(inputs, "the document will be rejected at run time: %v", err)
			}
		}

		finally, hasFinally := s.Inputs["finallyStep"]
		mayBeFinally := hasFinally && finally != false && finally != "false" // it can be a reference
		isLast := i == len(d.Steps)-1
		if mayBeFinally && !isLast {
			warn(inputs.key("finallyStep"), "has no effect here: only the last step can be a finallyStep")
		}

		if s.Action == ActionDefaults && !s.isValidDefaults() {
			warn(s.spot, "the document will fail: %v", errDefaults)
		}
		s.lintPrecondition(warn)
		s.lintAction(warn)
		s.lintInputs(warn)
		if actions.All[s.Action].Resource {
			d.lintReferences(s, warn)
		}
		if actions.All[s.Action].ChangesFiles() {
			d.lintFileItems(i, warn, advise)
		}

		if next := d.nextOrdinaryStep(i); next != nil && s.Inputs["onFailure"] == nil && !d.exitsByDefault(i) {
			advise(s.spot, "if step %s fails, %s still runs; to stop the document, set inputs.onFailure: exit", s.Name, next.Name)
		}
		d.lintShellInputs(s, warn, advise)
	}
	return all
}

// lintPrecondition warns about an invalid precondition, unless it depends on a parameter's value.
func (s *Step) lintPrecondition(warn warnFunc) {
	if s.Precondition == nil || s.preconditionUsesParameters() {
		return
	}

	for _, platform := range platforms {
		// An invalid precondition counts as met, so that the step fails instead of being skipped.
		if met, problems := s.Precondition.Met(platform); met && len(problems) > 0 {
			warn(s.spot.key("precondition"), "the step fails on every host: %s", strings.Join(problems, ", "))
			return
		}
	}
}

// lintAction warns about an action or input that fleet does not support.
func (s *Step) lintAction(warn warnFunc) {
	key, text := s.describeUnsupported()
	switch {
	case text == "": // not a missing SSM feature, but the action may be misspelled
		if advice := s.actionAdvice(); advice != "" {
			warn(s.spot.key("action"), "fleet has no action %s%s", s.Action, advice)
		}
	case key == "action":
		warn(s.spot.key(key), "%s", text+s.actionAdvice())
	default:
		warn(s.spot.key("inputs").key(key), "%s", text)
	}
}

// nextOrdinaryStep returns the first step after step i that runs on the same platform and is not a
// finallyStep, or nil.
func (d *Document) nextOrdinaryStep(i int) *Step {
	for j := i + 1; j < len(d.Steps); j++ {
		next := &d.Steps[j]
		finally := next.Inputs["finallyStep"]
		isLast := j == len(d.Steps)-1
		if isLast && (finally == true || finally == "true") {
			continue
		}

		bothApply := func(platform string) bool { return d.Steps[i].appliesTo(platform) && next.appliesTo(platform) }
		if slices.ContainsFunc(platforms, bothApply) {
			return next
		}
	}
	return nil
}

func (s *Step) preconditionUsesParameters() bool {
	for _, arguments := range s.Precondition {
		if slices.ContainsFunc(arguments, func(a Argument) bool { return isTemplate(a.Initial) }) {
			return true
		}
	}
	return false
}

// lintScript checks the references in a script. A value with special characters is passed in a
// variable, and is rejected where that is unsafe, as after eval. lintScript points out such
// references in advance, at most once per parameter.
func (d *Document) lintScript(scriptAt spot, script any, sh shell, warn, advise warnFunc) {
	lines, isList := script.([]any)
	if !isList {
		lines = []any{script}
	}

	// Replace each reference whose position in the script matters with a placeholder.
	marks := newMarks(lines)
	var texts []string
	var where []spot // the line of each placeholder
	for i, line := range lines {
		text, _ := line.(string)
		at := scriptAt
		if isList {
			at = scriptAt.item(i)
		}

		marked := reference.ReplaceAllStringFunc(text, func(ref string) string {
			name, mayNeedVariable := d.lintScriptReference(at, ref, warn, advise)
			if !mayNeedVariable {
				return "x" // any plain word keeps the script parsable
			}
			where = append(where, at)
			return marks.add(name)
		})
		texts = append(texts, marked)
	}
	if len(marks.names) == 0 {
		return
	}

	// A place describes why a variable is unsafe at a placeholder, and is "" if it is safe.
	warned := map[string]bool{}
	places, _ := sh.requote(strings.Join(texts, "\n")+"\n", marks)
	for i, place := range places {
		if name := marks.names[i]; place != "" && !warned[name] {
			warned[name] = true
			advise(where[i], "{{ %s }} is %s: values with characters other than letters, digits and %s are rejected", name, place, safePunctuation)
		}
	}
}

// lintScriptReference warns if a reference in a script is undeclared or allows command injection.
// It returns the referenced name, and whether that is free text that may be passed in a variable.
func (d *Document) lintScriptReference(at spot, ref string, warn, advise warnFunc) (name string, mayNeedVariable bool) {
	name = reference.FindStringSubmatch(ref)[1]
	if _, stored := cutStored(name); stored {
		return name, true
	}

	p, declared := d.Parameters[name]
	freeText := p.Type == String && len(p.AllowedValues) == 0 && p.pattern == nil
	switch {
	case !declared && d.parameterAdvice(name) != "":
		warn(at, undeclared, clip(ref), d.parameterAdvice(name))
	case !declared:
		advise(at, undeclared, clip(ref), "")
	case freeText && p.Interpolation == AsText:
		advise(at, "parameter %s is inserted into the script as text, which allows command injection: declare allowedPattern or allowedValues, "+
			"or use interpolationType %s", name, EnvVar)
	case freeText:
		return name, true
	}
	return name, false
}
