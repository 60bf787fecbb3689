package document

// This file replaces the references in commands: the shell inputs other than scripts, such as the
// command of a cron job (see actions.ShellUse).
//
// The rules are those of resolvescript.go, but a command has no environment of its own. So it starts
// by assigning the values that cannot be pasted. If Name is "a; reboot", the stages are:
//
//	echo "{{ Name }}"                          as written
//	SSM_Name='a; reboot'; echo "${SSM_Name}"   as it runs
//
// Release 0.5.0 pastes every value. A command stays as it is there if that is safe, so that an upgrade
// does not rewrite cron jobs. Otherwise, fleet.CanQuote keeps it from running on that release.

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"unicode"

	"mvdan.cc/sh/v3/syntax"

	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// isCommand reports whether an input is a command.
func (s *Step) isCommand(input string) bool {
	use := actions.All[s.Action].ShellInputs[input]
	return use == actions.Command || use == actions.PortableCommand
}

// linesOf returns the elements of an input that is a list, or else the input as its only line.
func linesOf(v any) []any {
	if lines, isList := v.([]any); isList {
		return lines
	}
	return []any{v}
}

// resolveItems substitutes the references in the input forEach, whose items can have commands.
func (r *resolver) resolveItems(s *Step, v any) (any, error) {
	items, isList := v.([]any)
	if !isList {
		return r.replace(v), nil
	}

	out := []any{}
	for _, item := range items {
		written, isMap := item.(map[string]any)
		if !isMap {
			out = append(out, linesOf(r.replace([]any{item}))...) // a stored list becomes several items
			continue
		}

		inputs := map[string]any{}
		for _, input := range slices.Sorted(maps.Keys(written)) {
			if !s.isCommand(input) {
				inputs[input] = r.replace(written[input])
				continue
			}
			command, err := r.resolveCommand(s, input, written[input])
			if err != nil {
				return nil, err
			}
			inputs[input] = command
		}
		out = append(out, inputs)
	}
	return out, nil
}

// resolveCommand substitutes the references in v, which is an input of s or of one of its items.
func (r *resolver) resolveCommand(s *Step, input string, v any) (any, error) {
	pasted := r.replace(v)
	m := newMarks([]any{r.pastedLines(linesOf(v))})
	script := r.markCommand(v, m)
	if len(m.names) == 0 {
		return pasted, nil
	}

	places, requote := bourne.requote(script+"\n", m)
	if requote != nil {
		script = requote.Replace(script)
	}

	isPortable := actions.All[s.Action].ShellInputs[input] == actions.PortableCommand
	var quoted []string
	for i, name := range m.names {
		value := asText(r.values[name])
		if !allowsVariable(places[i], value) {
			return nil, errUnsafeCommand(s, input, "{{ "+name+" }}", places[i])
		}

		isLiteral := m.staysLiteral(i, value)
		if isPortable && (!isLiteral || !isWords(value)) {
			return nil, errUnsafeCommand(s, input, "{{ "+name+" }}", "in a script whose shell depends on the host")
		}
		if !isLiteral {
			quoted = append(quoted, name)
		}
	}
	if err := r.followCommandValues(s, input, script, m); err != nil {
		return nil, err
	}

	if len(quoted) == 0 {
		return pasted, nil
	}
	r.noteQuoted(s, quoted...)
	return r.withAssignments(script, m), nil
}

// markCommand returns the text of a command, with a placeholder for each value that is not known to be
// safe as text. A line that is a single reference is meant as code, and is pasted.
func (r *resolver) markCommand(v any, m *marks) string {
	var texts []string
	for _, line := range linesOf(v) {
		var resolved any
		if text := asText(line); wholeReference.MatchString(text) {
			resolved = r.replace([]any{text}) // a list becomes several lines
		} else {
			resolved = r.resolveScriptLine(text, m)
		}

		lines, ok := Strings(resolved)
		if !ok {
			lines = []string{asText(linesOf(resolved)[0])} // a number or a boolean
		}
		texts = append(texts, lines...)
	}
	return strings.Join(texts, "\n")
}

// followCommandValues rejects a command that runs a value indirectly, as in: echo "VALUE" | sh.
func (r *resolver) followCommandValues(s *Step, input, script string, m *marks) error {
	special := &scriptData{marks: m, tracking: TrackIndirect}
	for i, name := range m.names {
		if !isWords(asText(r.values[name])) {
			special.untrusted = append(special.untrusted, i)
		}
	}

	err := special.checkBourne(script + "\n")
	if at, ok := errors.AsType[*placeError](err); ok {
		return errUnsafeCommand(s, input, at.what, at.where)
	}
	if err != nil {
		return fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: %s: %v", s.Name, input, err)
	}
	return nil
}

// staysLiteral reports whether pasting a value at placeholder i has the same effect as a variable.
func (m *marks) staysLiteral(i int, value string) bool {
	// Even in single quotes, a backtick ends a command substitution, and cron reads \\ as \.
	escapesQuotes := strings.Contains(value, "`") || strings.Contains(value, `\\`) || strings.ContainsFunc(value, unicode.IsControl)
	if escapesQuotes || m.syntax[i].MatchString(value) {
		return false
	}
	if m.syntax[i] == commentSyntax {
		return true
	}

	switch m.owners[i].(type) {
	case *syntax.CallExpr, *syntax.WordIter: // these split a variable into words too
		return true
	case *syntax.Assign, *syntax.Redirect: // in NAME=a b, the shell would run b
		return m.syntax[i] == quotedSyntax || m.syntax[i] == singleQuotedSyntax
	}
	return false
}

// inSingleQuotes escapes a text for use in single quotes. It also puts empty quotes after % and \,
// because the input validate replaces %s, and cron interprets \% and \\, regardless of quotes.
var inSingleQuotes = strings.NewReplacer(`'`, `'"'"'`, `%`, `%''`, `\`, `\''`)

// withAssignments replaces the placeholders in a script with variables, and assigns those first.
func (r *resolver) withAssignments(script string, m *marks) string {
	var assignments strings.Builder
	var variables []string // pairs of a placeholder and its variable
	for i, name := range m.names {
		variable := envVariableName(name)
		variables = append(variables, m.mark(i), bourne.read(variable))
		if slices.Index(m.names, name) == i {
			assignments.WriteString(variable + "='" + inSingleQuotes.Replace(asText(r.values[name])) + "'; ")
		}
	}
	return assignments.String() + strings.NewReplacer(variables...).Replace(script)
}

// errUnsafeCommand explains why a value is unsafe at its place in a command. what names the value.
func errUnsafeCommand(s *Step, input, what, place string) error {
	return fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: %s: %s contains special characters, and is %s", s.Name, input, what, place).
		WithHint("use only letters, digits and %s in the value; or change the document: pass the value in double quotes "+
			"to a fixed program, or use a parameter with interpolationType: %s if the value is meant to be code", safePunctuation, AsText)
}
