package document

// This file finds what parameters can do in the inputs that a shell runs, for lint and for the review
// of roles. actions.Descriptor.ShellInputs lists those inputs.

import (
	"maps"
	"slices"

	"fleet/node/spec/actions"
)

// A shellInput is an input that a shell runs, as it is written in a step or in one of its items.
type shellInput struct {
	use   actions.ShellUse
	value any
	at    spot
}

func (s *Step) shellInputs() (all []shellInput) {
	uses := actions.All[s.Action].ShellInputs
	inputs := s.spot.key("inputs")
	for _, name := range slices.Sorted(maps.Keys(uses)) {
		if v := s.Inputs[name]; v != nil {
			all = append(all, shellInput{uses[name], v, inputs.key(name)})
		}
		for i, item := range linesOf(s.Inputs[inputForEach]) {
			if own, _ := item.(map[string]any); own[name] != nil {
				all = append(all, shellInput{uses[name], own[name], inputs.key(inputForEach).item(i).key(name)})
			}
		}
	}
	return all
}

// ShellCode returns the values of an unresolved step's inputs that a shell runs.
func (s *Step) ShellCode() (all []any) {
	for _, input := range s.shellInputs() {
		all = append(all, input.value)
	}
	return all
}

// CodeParameters returns the parameters whose values an unresolved step runs as shell code.
func (d *Document) CodeParameters(s *Step) (names []string) {
	for _, input := range s.shellInputs() {
		for _, line := range linesOf(input.value) {
			text := asText(line)
			for _, match := range reference.FindAllStringSubmatch(text, -1) {
				p, declared := d.Parameters[match[1]]
				isWholeCommand := wholeReference.MatchString(text) && (input.use != actions.Script || p.Type == StringList)
				if declared && (isWholeCommand || p.Interpolation == AsText) {
					names = append(names, match[1])
				}
			}
		}
	}
	return append(names, d.commandItemParameters(s)...)
}

// commandItemParameters returns the parameters that provide whole items of forEach, if an item can have a command.
func (d *Document) commandItemParameters(s *Step) (names []string) {
	itemCanSet := func(input string) bool { return s.isCommand(input) && s.checkItemInput(input) == nil }
	if !slices.ContainsFunc(actions.All[s.Action].Inputs, itemCanSet) {
		return nil
	}

	for _, item := range linesOf(s.Inputs[inputForEach]) {
		if match := wholeReference.FindStringSubmatch(asText(item)); match != nil {
			if kind := d.Parameters[match[1]].Type; kind == StringMap || kind == MapList {
				names = append(names, match[1])
			}
		}
	}
	return names
}

// lintShellInputs checks the references in the scripts and commands of a step.
func (d *Document) lintShellInputs(s *Step, warn, advise warnFunc) {
	for _, input := range s.shellInputs() {
		if input.use == actions.Script {
			d.lintScript(input.at, input.value, s.scriptShell(), warn, advise)
		} else {
			d.lintCommand(input, warn, advise)
		}
	}
	for _, name := range d.commandItemParameters(s) {
		advise(s.spot.key("inputs").key(inputForEach), "parameter %s allows any command, because its items can set one", name)
	}
}

// lintCommand is lintScript for a command, in which a line that is a single reference is code.
func (d *Document) lintCommand(input shellInput, warn, advise warnFunc) {
	const plainWord = "x" // keeps the command parsable
	var lines []any
	for _, line := range linesOf(input.value) {
		text := asText(line)
		if match := wholeReference.FindStringSubmatch(text); match != nil {
			p, declared := d.Parameters[match[1]]
			if declared && len(p.AllowedValues) == 0 && p.pattern == nil {
				advise(input.at, "parameter %s allows any command; to limit it, declare allowedPattern or allowedValues", match[1])
			}
			text = plainWord
		}

		// lintReferences reports the names that are not declared.
		lines = append(lines, reference.ReplaceAllStringFunc(text, func(ref string) string {
			if _, declared := d.Parameters[reference.FindStringSubmatch(ref)[1]]; declared || isStoredReference(ref) {
				return ref
			}
			return plainWord
		}))
	}
	d.lintScript(input.at, lines, bourne, warn, advise)
}
