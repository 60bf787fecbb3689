package document

// A step with the input "template" has each host render the content of its files with Go's
// text/template (see package hosttemplate). Such content has two kinds of {{ }}: references to
// parameters, which are replaced here, and template actions, which the host evaluates afterward.
//
// This file also finds out in advance which parameters and hosts those actions can read.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/hosttemplate"
	"fleet/node/spec/actions"
)

// templateText replaces the references in a template with string constants, so that no value
// can become template code. If the parameter Name is "a-b", {{ Name }} becomes {{"a\x2db"}}.
func (r *resolver) templateText(text string) (string, error) {
	// Only the error matters here: expandStored rejects a value that imitates a secret placeholder.
	if _, err := expandStored([]string{text}, r.find); err != nil {
		return "", err
	}

	// Add the values of references such as {{ssm:/app/port}} to r.values.
	if err := loadStored(text, r.values, r.find); err != nil {
		return "", err
	}

	return reference.ReplaceAllStringFunc(text, func(ref string) string {
		name := reference.FindStringSubmatch(ref)[1]
		value, ok := r.values[name]
		if !ok {
			return ref // not a parameter, but it may be a template action such as {{ end }}
		}
		return "{{" + inertConstant(asText(value)) + "}}"
	}), nil
}

// inertConstant returns a string constant without any character that means something to a template.
//
// Ordinary quoting is not enough, because a reference can be inside a comment or a string of the
// template, which the value could then end. Secret placeholders stay readable, so that SecretsOf
// and the host find them.
func inertConstant(value string) string {
	var out strings.Builder
	done := 0
	for _, placeholder := range secretMark.FindAllStringIndex(value, -1) {
		start, end := placeholder[0], placeholder[1]
		writeHexEscaped(&out, value[done:start])
		out.WriteString(value[start:end])
		done = end
	}
	writeHexEscaped(&out, value[done:])
	return `"` + out.String() + `"`
}

// writeHexEscaped writes text with each byte other than a letter or digit as \xNN.
func writeHexEscaped(out *strings.Builder, text string) {
	for _, b := range []byte(text) {
		if isAlphanumeric(b) {
			out.WriteByte(b)
		} else {
			fmt.Fprintf(out, `\x%02x`, b)
		}
	}
}

func isAlphanumeric(b byte) bool {
	return ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z') || ('0' <= b && b <= '9')
}

// TemplateReads returns the parameters and secrets that a command's templates can read with the
// function param, as hosttemplate.ParameterReads does for one template.
func TemplateReads(d *Document, parameters map[string][]string) ([]string, error) {
	texts, err := templatesOf(d, parameters)
	if err != nil {
		return nil, err
	}

	var names []string
	for _, text := range texts {
		names = append(names, hosttemplate.ParameterReads(text)...)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// HostSelectors returns the sorted arguments with which a command's templates call the function hosts.
func HostSelectors(d *Document, parameters map[string][]string) ([]hosttemplate.Selector, error) {
	texts, err := templatesOf(d, parameters)
	if err != nil {
		return nil, err
	}

	var selectors []hosttemplate.Selector
	for _, text := range texts {
		selectors = append(selectors, hosttemplate.Selectors(text)...)
	}
	slices.SortFunc(selectors, slices.Compare)
	return slices.CompactFunc(selectors, slices.Equal), nil
}

// UnguardedSelectors returns those of HostSelectors for which a template does not say whether the list may be empty.
func UnguardedSelectors(d *Document, parameters map[string][]string) (selectors []hosttemplate.Selector) {
	texts, _ := templatesOf(d, parameters) //nolint:errcheck // HostSelectors reports it
	for _, text := range texts {
		selectors = append(selectors, hosttemplate.UnguardedSelectors(text)...)
	}
	return selectors
}

// templatesOf returns the templates that a command renders on any platform.
func templatesOf(d *Document, parameters map[string][]string) (texts []string, _ error) {
	for _, platform := range platforms {
		steps, err := StepsOf(d, parameters, platform, anyAction)
		if err != nil {
			return nil, err
		}
		for i := range steps {
			texts = append(texts, steps[i].templates()...)
		}
	}
	return texts, nil
}

// ParametersMayChooseReads reports whether the document's parameters may decide which name one of
// the step's templates passes to the function param.
func (s *Step) ParametersMayChooseReads() bool {
	// ParameterReads marks a name that the template computes at run time with AnySuffix.
	isComputed := func(name string) bool { return strings.HasSuffix(name, hosttemplate.AnySuffix) }

	for _, text := range s.templates() {
		// templateText turns each reference into an action of its own, which only prints the value.
		// A template can therefore pass a value to param only by reading it from .Parameters, or from an item.
		usesParameters := strings.Contains(text, ".Parameters") || (s.Repeats() && strings.Contains(text, "Item"))
		if usesParameters && slices.ContainsFunc(hosttemplate.ParameterReads(text), isComputed) {
			return true
		}
	}
	return false
}

// templates returns the texts that a host renders for a resolved step.
func (s *Step) templates() (texts []string) {
	if s.Parameters == nil {
		return nil // Resolve sets Parameters only if the input "template" is true
	}

	if text, ok := s.inlineText(); ok {
		texts = append(texts, text)
	}
	for _, f := range s.Sources {
		if f.IsText() {
			texts = append(texts, f.Content)
		}
	}
	return texts
}

// inlineText returns the text that a step which changes files has in its own inputs. The name of
// that input depends on the action, but it is always the one that can contain secrets.
func (s *Step) inlineText() (text string, ok bool) {
	input := actions.All[s.Action].Secret
	text, ok = s.Inputs[input].(string)
	return text, ok
}
