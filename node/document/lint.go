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
	warn := func(s spot, format string, args ...any) { all = append(all, s.problem(true, format, args...)) }
	advise := func(s spot, format string, args ...any) {
		warn(s, format, args...)
		all[len(all)-1].Advice = true
	}
	for i := range d.Steps {
		s := &d.Steps[i]
		inputs := s.spot.key("inputs")
		for _, ref := range storeReferences(s.Inputs) {
			if _, err := storedName(ref); err != nil {
				warn(inputs, "the document will be rejected at run time: %v", err)
			}
		}
		if v, ok := s.Inputs["finallyStep"]; ok && i < len(d.Steps)-1 && v != false && v != "false" {
			warn(inputs.key("finallyStep"), "has no effect here: only the last step can be a finallyStep")
		}
		if s.Precondition != nil {
			for _, platform := range platforms {
				if met, problems := s.Precondition.Met(platform); met && len(problems) > 0 && !s.usesParameters() {
					warn(s.spot.key("precondition"), "the step fails on every host: %s", strings.Join(problems, ", "))
					break
				}
			}
		}
		if key, text := s.unsupported(); text != "" {
			at := inputs.key(key)
			if key == "action" {
				at, text = s.spot.key(key), text+s.actionAdvice()
			}
			warn(at, "%s", text)
		} else if advice := s.actionAdvice(); advice != "" {
			warn(s.spot.key("action"), "fleet has no action %s%s", s.Action, advice)
		}
		s.lintInputs(warn)
		if actions.All[s.Action].Resource {
			d.lintReferences(s, warn)
		}
		if actions.All[s.Action].ChangesFiles() {
			d.lintFileStep(i, warn, advise)
		}
		if next := d.after(i); next != nil && s.Inputs["onFailure"] == nil {
			advise(s.spot, "if step %s fails, %s still runs; to stop the document, set inputs.onFailure: exit", s.Name, next.Name)
		}
		if script, sh := s.scriptInput(); script != "" {
			d.lintScript(inputs.key(script), s.Inputs[script], sh, warn, advise)
		}
	}
	return all
}

// after returns the first step after step i that runs on the same platform and is not a
// finallyStep, or nil.
func (d *Document) after(i int) *Step {
	for j := i + 1; j < len(d.Steps); j++ {
		next := &d.Steps[j]
		if v := next.Inputs["finallyStep"]; j == len(d.Steps)-1 && (v == true || v == "true") {
			continue
		}
		if slices.ContainsFunc(platforms, func(p string) bool {
			here, _ := d.Steps[i].Precondition.Met(p)
			there, _ := next.Precondition.Met(p)
			return here && there
		}) {
			return next
		}
	}
	return nil
}

func (s *Step) usesParameters() bool {
	for _, arguments := range s.Precondition {
		if slices.ContainsFunc(arguments, func(a Argument) bool { return isTemplate(a.Initial) }) {
			return true
		}
	}
	return false
}

// lintScript checks the references in a script, and warns at most once per parameter.
func (d *Document) lintScript(s spot, v any, sh shell, warn, advise warnFunc) {
	lines, ok := v.([]any)
	if !ok {
		lines = []any{v}
	}
	marks := newMarks(lines)
	var texts []string
	var where []spot
	for i, line := range lines {
		text, _ := line.(string)
		at := s
		if ok {
			at = s.item(i)
		}
		texts = append(texts, reference.ReplaceAllStringFunc(text, func(ref string) string {
			name := reference.FindStringSubmatch(ref)[1]
			p, there := d.Parameters[name]
			if _, stored := cutStored(name); stored {
				p, there = Parameter{Type: String}, true
			}
			free := len(p.AllowedValues) == 0 && p.pattern == nil
			switch {
			case !there && d.parameterAdvice(name) != "":
				warn(at, undeclared, clip(ref), d.parameterAdvice(name))
			case !there:
				advise(at, undeclared, clip(ref), "")
			case p.Interpolation == AsText && free && p.Type == String:
				advise(at, "parameter %s is inserted into the script as text, which allows command injection: declare allowedPattern or allowedValues, "+
					"or use interpolationType %s", name, EnvVar)
			case p.Interpolation != AsText && free && p.Type == String:
				where = append(where, at)
				return marks.add(name)
			}
			return "x"
		}))
	}
	if len(marks.names) == 0 {
		return
	}
	warned := map[string]bool{}
	places, _, _ := sh.requote(strings.Join(texts, "\n")+"\n", marks)
	for i, place := range places {
		if name := marks.names[i]; place != "" && !warned[name] {
			warned[name] = true
			advise(where[i], "{{ %s }} is %s: values with characters other than letters, digits and %s are rejected", name, place, safePunctuation)
		}
	}
}
