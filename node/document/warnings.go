package document

// fleet runs documents that were written for AWS Systems Manager (SSM), but it lacks some of SSM's
// features, and treats parameter values as data where SSM would interpret them. This file builds
// the warnings about those differences for the operator who sends a command.

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"fleet/node/spec/actions"
)

// Warnings lists where a command will behave differently from SSM. parameters must be the result
// of Bind. The warnings name parameters, but do not quote their values.
func Warnings(d *Document, parameters map[string][]string) (all []string) {
	for _, platform := range platforms {
		steps, _ := StepsOf(d, parameters, platform, anyAction) // Bind has reported any error
		for _, s := range steps {
			// StepsOf fails if a nested document is missing from the command, so only a missing
			// action needs a warning here.
			key, text := s.describeUnsupported()
			if key == "action" {
				s.warnings = append(s.warnings, fmt.Sprintf("step %s: %s", s.Name, text))
			}

			// A step that applies to several platforms yields its warnings for each of them.
			for _, w := range s.warnings {
				if !slices.Contains(all, w) {
					all = append(all, w)
				}
			}
		}
	}

	quoted, _ := QuotedValues(d, parameters) // MarkQuoting has reported any error
	for _, q := range quoted {
		all = append(all, q.String())
	}

	for _, l := range Literals(d, parameters) {
		all = append(all, fmt.Sprintf("parameter %s: %s is sent as literal text, unlike in SSM. Put the reference in the document, "+
			"or pass the value from: fleet param get %s", l.Parameter, l.Reference, l.Stored))
	}
	return all
}

// A Literal is a reference in a caller's value that is sent unresolved. Its fields are
// truncated for display.
type Literal struct {
	Parameter string // the document's parameter whose value contains the reference
	Reference string // as written, such as "{{ssm:/app/port}}"
	Stored    string // the stored parameter that it names, such as "/app/port"
}

// Literals finds stored parameter references in a command's parameter values that will be sent
// unresolved. It returns at most one per parameter.
func Literals(d *Document, parameters map[string][]string) (all []Literal) {
	// Download steps do resolve the references to their credentials. Finding those requires
	// resolving all steps, so it is put off until a value contains a reference.
	credentials := sync.OnceValue(func() []string { return downloadCredentials(d, parameters) })

	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if IsCarried(name) {
			continue // fleet added this parameter, not the caller
		}
		if d.Parameters[name].Interpolation == WithStored {
			continue // Bind resolves its references
		}

		value := strings.Join(parameters[name], "\n")
		for _, match := range reference.FindAllStringSubmatch(value, -1) {
			written, insideBraces := match[0], match[1]
			stored, isStored := cutStored(insideBraces)
			if isStored && !slices.Contains(credentials(), stored) {
				all = append(all, Literal{Parameter: name, Reference: shorten(written, maxText), Stored: shorten(stored, maxText)})
				break
			}
		}
	}
	return all
}

// downloadCredentials returns the stored parameters that download steps use as credentials. It
// parses each such step with a lookup function that records the names. Nothing is downloaded.
func downloadCredentials(d *Document, parameters map[string][]string) (names []string) {
	findInCommand := CarriedBy(parameters)
	record := func(kind, name string) ([]byte, error) {
		names = append(names, name)
		return findInCommand(kind, name)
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

// describeUnsupported describes an SSM action or document that a step uses and fleet lacks. key is
// where the step names it: "action" or "documentPath". Both results are empty if nothing is missing.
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
