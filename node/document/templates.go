package document

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/hosttemplate"
	"fleet/node/spec/actions"
)

// templateText replaces the references in a template with string constants, so that no value
// can become template code.
func (r *resolver) templateText(text string) (string, error) {
	if _, err := expandStored([]string{text}, r.find); err != nil {
		return "", err
	}
	if err := loadStored(text, r.values, r.find); err != nil {
		return "", err
	}

	return reference.ReplaceAllStringFunc(text, func(ref string) string {
		value, ok := r.values[reference.FindStringSubmatch(ref)[1]]
		if !ok {
			return ref
		}
		return "{{" + templateConstant(asText(value)) + "}}"
	}), nil
}

// inertConstant returns a string constant without any character that means something to a template.
//
// Ordinary quoting is not enough, because a reference can be inside a comment or a string of the
// template, which the value could then end. Secret placeholders stay readable, so that SecretsOf
// and the host find them.
func inertConstant(value string) string {
	var out strings.Builder
	escape := func(text string) {
		for _, b := range []byte(text) {
			if isAlphanumeric(b) {
				out.WriteByte(b)
			} else {
				fmt.Fprintf(&out, `\x%02x`, b)
			}
		}
	}

	done := 0
	for _, mark := range secretMark.FindAllStringIndex(value, -1) {
		escape(value[done:mark[0]])
		out.WriteString(value[mark[0]:mark[1]])
		done = mark[1]
	}
	escape(value[done:])
	return `"` + out.String() + `"`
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
	isComputed := func(name string) bool { return strings.HasSuffix(name, hosttemplate.AnySuffix) }

	for _, text := range s.templates() {
		// References become constants outside any action, so a value reaches param only through this method.
		usesParameters := strings.Contains(text, ".Parameters")
		if usesParameters && slices.ContainsFunc(hosttemplate.ParameterReads(text), isComputed) {
			return true
		}
	}
	return false
}

// templates returns the texts that a host renders for a resolved step.
func (s *Step) templates() (texts []string) {
	if s.Parameters == nil {
		return nil
	}

	if text, ok := s.Inputs[actions.All[s.Action].Secret].(string); ok {
		texts = append(texts, text)
	}
	for _, f := range s.Sources {
		if f.IsText() {
			texts = append(texts, f.Content)
		}
	}
	return texts
}
