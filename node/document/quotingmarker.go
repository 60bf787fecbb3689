package document

// This file keeps a command from running on hosts that would paste one of its values as code.

import (
	"fmt"
	"maps"
	"slices"

	"fleet/node/fleet"
)

// A QuotedValue is a reference whose value has shell syntax, which a step gets as text.
type QuotedValue struct {
	Step string
	Name string // as referenced: a parameter of the document, or ssm:NAME
}

// String returns a warning. It does not include the value.
func (q QuotedValue) String() string {
	return fmt.Sprintf("step %s: the value of {{ %s }} contains shell syntax, and is passed as text", q.Step, q.Name)
}

func (r *resolver) noteQuoted(s *Step, names ...string) {
	for _, name := range names {
		if q := (QuotedValue{s.Name, name}); !slices.Contains(r.quoted, q) {
			r.quoted = append(r.quoted, q)
		}
	}
}

// QuotedValues lists the values for which a command with these bound parameters needs MarkQuoting.
func QuotedValues(d *Document, parameters map[string][]string) ([]QuotedValue, error) {
	return quotedValues(d, parameters, CarriedBy(parameters))
}

// MarkQuoting returns a command's bound parameters, which require fleet.CanQuote if necessary. It fails
// if a value is unsafe even on a host that quotes it.
func MarkQuoting(d *Document, parameters map[string][]string) (map[string][]string, error) {
	quoted, err := QuotedValues(d, parameters)
	if err != nil || len(quoted) == 0 {
		return parameters, err
	}

	marked := map[string][]string{}
	maps.Copy(marked, parameters)
	fleet.RequireCapability(marked, fleet.CanQuote)
	return marked, nil
}

// RequireQuotingMarker fails if a command lacks what MarkQuoting adds. Its sender may have left the
// marker out on purpose. The parameters must have passed ExecutionSeconds.
func RequireQuotingMarker(d *Document, parameters map[string][]string) error {
	quoted, err := QuotedValues(d, parameters)
	if err != nil || len(quoted) == 0 || slices.Contains(fleet.NeededCapabilities(parameters), fleet.CanQuote) {
		return err
	}
	return fleet.CodeErrorf(fleet.Invalid, codeParameters, "a value contains shell syntax, which hosts before release 0.6.0 would run as code").
		WithHint("upgrade this client, or use only letters, digits and %s in the value", safePunctuation)
}

// quotedValues lists the values for which Resolve is unsafe, in a document and in those that it runs.
// Validation has limited their nesting.
func quotedValues(d *Document, parameters map[string][]string, find Find) ([]QuotedValue, error) {
	r := hostResolver(d, parameters, find)
	steps, _, err := r.resolve()
	if err != nil {
		return nil, err
	}

	quoted := r.quoted
	for i := range steps {
		s := &steps[i]
		if !slices.ContainsFunc(platforms, s.appliesTo) {
			continue
		}
		nested, call := s.carriedDocument(find)
		if nested == nil {
			continue
		}

		more, err := quotedValues(nested, call.Parameters, find)
		if err != nil {
			return nil, fmt.Errorf("step %s runs document %s: %w", s.Name, clip(call.Path), err)
		}
		quoted = append(quoted, more...)
	}
	return quoted, nil
}
