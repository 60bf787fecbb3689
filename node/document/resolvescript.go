package document

// This file replaces the references in a script with the values of their parameters.
//
// Pasting a value could inject commands, so only safe values are pasted (see isText). Any other value
// is passed in an environment variable. If Name is "a; reboot", the stages are:
//
//	echo "{{ Name }}"     as written
//	echo "Xmark0x"        with a placeholder (see marks), while the script is analyzed
//	echo "${SSM_Name}"    as it runs
//
// The analysis gives each placeholder a "place". That is safePlace where a variable is only data, and
// otherwise describes the danger, such as "in an argument of sh, which would run it as code".

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// resolveScript substitutes the references in a script of step s. A value is inserted as text if that
// is safe, and otherwise as a variable that the shell expands.
func (r *resolver) resolveScript(s *Step, v any, sh shell) (any, error) {
	lines, isList := v.([]any)
	if !isList {
		lines = []any{v}
	}

	// A pasted value that looks like a placeholder would be replaced with another value's variable.
	marks := newMarks(lines)
	imitatesMark := false
	if r.quotes {
		pasted := r.pastedLines(lines)
		imitatesMark = strings.Contains(pasted, marks.prefix)
		marks = newMarks([]any{pasted})
	}

	out := make([]any, len(lines))
	for i, line := range lines {
		out[i] = r.resolveScriptLine(line, marks)
	}
	if r.endings != nil && actions.All[s.Action].Shell != actions.PowerShell { // before the analysis, which must see what the shell sees
		r.endings.convert(s, out)
	}

	if len(marks.names) > 0 {
		if imitatesMark {
			r.noteQuoted(s, marks.names[0])
		}
		if err := r.insertVariables(s, out, marks, sh); err != nil {
			return nil, err
		}
	}
	if !isList {
		return out[0], nil
	}
	return out, nil
}

// pastedLines returns the text of a script with every value pasted.
func (r *resolver) pastedLines(lines []any) string {
	texts := make([]string, len(lines))
	for i, line := range lines {
		texts[i] = r.resolveText(asText(line))
	}
	return strings.Join(texts, "\n")
}

// resolveScriptLine pastes the safe values into a line, and adds a placeholder to marks for each
// other value. A line that is a single reference to a list becomes a list of lines.
func (r *resolver) resolveScriptLine(line any, marks *marks) any {
	text, ok := line.(string)
	if !ok {
		return line // the plugin rejects non-string lines
	}

	if m := wholeReference.FindStringSubmatch(text); m != nil {
		if name := m[1]; r.doc.Parameters[name].Type == StringList {
			return r.values[name]
		}
	}
	const inScript = true
	if elements, ok := r.storedListElements(text, inScript); ok {
		return elements
	}

	return reference.ReplaceAllStringFunc(text, func(ref string) string {
		name := reference.FindStringSubmatch(ref)[1]
		value, ok := r.values[name]
		switch {
		case !ok:
			return ref
		case r.isText(name):
			return asText(value)
		}
		return marks.add(name)
	})
}

// insertVariables replaces the placeholders in lines with variables, and exports those. It fails
// if the shell would not treat a variable as data at its position.
func (r *resolver) insertVariables(s *Step, lines []any, marks *marks, sh shell) error {
	texts, _ := Strings(lines)
	script := strings.Join(texts, "\n") + "\n"

	// A shell does not expand variables in single quotes. Where that is safe, requote moves the
	// placeholder to double quotes, which changes its place.
	places, requote := sh.requote(script, marks)

	variables := make([]string, 0, 2*len(marks.names)) // pairs of a placeholder and its variable
	for i, name := range marks.names {
		value := asText(r.values[name])
		if !allowsVariable(places[i], value) {
			return r.unsafeValueError(s, name, places[i], sh)
		}

		// SSM would paste the value, and the shell would interpret its quotes or $. Warn about
		// that difference, unless the author asked for a variable or the value is a secret.
		hasSyntax := marks.syntax[i].MatchString(value)
		wantsVariable := r.doc.Parameters[name].Interpolation == EnvVar
		if hasSyntax && !wantsVariable && !secretMark.MatchString(value) {
			r.warnings = append(r.warnings, dataWarning(s, name))
		}

		r.export(name)
		variables = append(variables, marks.mark(i), sh.read(envVariableName(name)))
	}

	if requote != nil {
		replaceInLines(lines, requote)
	}
	replaceInLines(lines, strings.NewReplacer(variables...))
	return nil
}

// replaceInLines applies a replacer to the lines that are strings.
func replaceInLines(lines []any, replacer *strings.Replacer) {
	for i, line := range lines {
		if text, ok := line.(string); ok {
			lines[i] = replacer.Replace(text)
		}
	}
}

// allowsVariable reports whether a variable can replace a value at a place that shell.places describes.
func allowsVariable(place, value string) bool {
	if place == asCommand {
		return isWords(value)
	}
	return place == safePlace
}

// unsafeValueError explains why a value is unsafe at its position in a script, and how to fix that.
func (r *resolver) unsafeValueError(s *Step, name, where string, sh shell) error {
	place := "step " + s.Name
	if s.spot.at != nil && s.spot.at.line > 0 {
		place += fmt.Sprintf(" (line %d of the document)", s.spot.at.line)
	}

	alternative := fmt.Sprintf("have the program read %s from its environment, or declare interpolationType: %s if the value is meant to be code", EnvPrefix+name, AsText)
	if _, stored := cutStored(name); stored {
		alternative = fmt.Sprintf("or declare a parameter with default: %q, which the program reads from its environment", "{{"+name+"}}")
	}

	return fleet.CodeErrorf(fleet.Invalid, codeParameters,
		"parameter %s: the value contains special characters that are unsafe in %s: {{ %s }} is %s", name, place, name, where).
		WithHint("use only letters, digits and %s in the value; or change the document: put {{ %s }} in double quotes, %s",
			safePunctuation, name, alternative)
}

// safePunctuation lists the characters that are not special in any shell or language, at any
// position in a script.
const safePunctuation = "_ . / : @ % + = , -"

// isText reports whether a parameter's value is inserted into a script as text, as SSM always
// does. That is the case if the document requests it, if the value comes from the document, or
// if the value has no unsafe characters.
func (r *resolver) isText(name string) bool {
	p := r.doc.Parameters[name]
	if p.Interpolation == AsText || p.Type == Boolean || p.Type == Integer {
		return true
	}

	text := asText(r.values[name])
	isDefault := p.Default != nil && text == asText(p.Default)
	fromDocument := isDefault || slices.Contains(p.AllowedValues, text)
	return fromDocument || IsHarmless(text)
}

func isUnsafeRune(c rune) bool {
	switch {
	case unicode.IsLetter(c), unicode.IsMark(c), '0' <= c && c <= '9':
		return false
	case c == ' ': // safePunctuation has spaces only as separators
		return true
	}
	return !strings.ContainsRune(safePunctuation, c)
}

// isWords reports whether a value has only safe characters and spaces, so that inserting it as
// text is equivalent to word-splitting a variable.
func isWords(value string) bool {
	return !strings.ContainsFunc(value, func(c rune) bool { return c != ' ' && isUnsafeRune(c) })
}
