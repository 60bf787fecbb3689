package document

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"fleet/node/spec/actions"
)

// Warnings lists where a command with these bound parameters will behave differently
// from SSM. It quotes no value.
func Warnings(d *Document, parameters map[string][]string) (all []string) {
	for _, platform := range platforms {
		steps, _ := StepsOf(d, parameters, platform, anyAction) // Bind has reported any error
		for _, s := range steps {
			if key, text := s.describeUnsupported(); text != "" && key != "documentPath" {
				s.warnings = append(s.warnings, fmt.Sprintf("step %s: %s", s.Name, text))
			}
			for _, w := range s.warnings {
				if !slices.Contains(all, w) {
					all = append(all, w)
				}
			}
		}
	}

	if AsksForCheck(parameters) {
		for _, f := range Inspect(d, parameters).Unchecked {
			all = append(all, f.Text)
		}
	}

	for _, l := range Literals(d, parameters) {
		all = append(all, fmt.Sprintf("parameter %s: %s is sent as literal text, unlike in SSM. Put the reference in the document, "+
			"or pass the value from: fleet param get %s", l.Parameter, l.Reference, l.Stored))
	}
	return all
}

// A Literal is a reference in a caller's value that is sent unresolved. Its fields are
// truncated for display.
type Literal struct{ Parameter, Reference, Stored string }

// Literals finds stored parameter references in a command's parameter values that will be sent
// unresolved. It returns at most one per parameter.
func Literals(d *Document, parameters map[string][]string) (all []Literal) {
	credentials := sync.OnceValue(func() []string { return downloadCredentials(d, parameters) })
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if IsCarried(name) || d.Parameters[name].Interpolation == WithStored {
			continue
		}
		for _, m := range reference.FindAllStringSubmatch(strings.Join(parameters[name], "\n"), -1) {
			if stored, ok := cutStored(m[1]); ok && !slices.Contains(credentials(), stored) {
				all = append(all, Literal{name, shorten(m[0], maxText), shorten(stored, maxText)})
				break
			}
		}
	}
	return all
}

// downloadCredentials returns the stored parameters that downloads look up.
func downloadCredentials(d *Document, parameters map[string][]string) (names []string) {
	record := func(kind, name string) ([]byte, error) {
		names = append(names, name)
		return CarriedBy(parameters)(kind, name)
	}

	for _, platform := range platforms {
		steps, _ := StepsOf(d, parameters, platform, anyAction) // Bind has reported any error
		for _, s := range steps {
			if s.downloads() || s.Action == ActionRemoteDocument {
				_, _ = s.Download(record) // only the names that it looks up matter here
			}
		}
	}
	return names
}

// dataWarning reports a value that SSM would have pasted into a script as shell syntax.
func dataWarning(s *Step, name string) string {
	text := fmt.Sprintf("step %s: the value of {{ %s }} contains shell syntax, such as quotes or $. SSM would interpret it; fleet passes it as data", s.Name, name)
	if _, stored := cutStored(name); stored {
		return text + ". To choose, make it the default of a parameter that has an interpolationType"
	}
	return text + fmt.Sprintf(". Declare interpolationType: %s for SSM's behavior, or %s to silence this note", AsText, EnvVar)
}

// describeUnsupported describes what a step uses that fleet lacks, and returns the key that
// names it. Both are empty if there is nothing.
func (s *Step) describeUnsupported() (key, text string) {
	name, _ := s.Inputs["documentPath"].(string)
	switch {
	case !actions.Implemented(s.Action) && strings.HasPrefix(s.Action, "aws:"):
		text = fmt.Sprintf("fleet has no plugin %s: hosts skip or fail the step", s.Action)
		if equivalent := Equivalent(s.Action); equivalent != "" {
			text += "; " + equivalent
		}
		return "action", text
	case s.Action == ActionDocument && Equivalent(name) != "":
		return "documentPath", fmt.Sprintf("fleet does not include %s; %s", shorten(name, maxText), Equivalent(name))
	}
	return "", ""
}
