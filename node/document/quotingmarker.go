package document

// This file keeps a command from running on hosts that would paste one of its values as code.

import (
	"fmt"
	"maps"
	"slices"

	"fleet/node/fleet"
)

// MarkQuoting returns a command's bound parameters, with QuotingNeedsUpgrade if it needs that. It fails
// if a value is unsafe even on a host that quotes it.
func MarkQuoting(d *Document, parameters map[string][]string) (map[string][]string, error) {
	needed, err := needsQuoting(d, parameters, CarriedBy(parameters))
	if err != nil || !needed {
		return parameters, err
	}

	marked := map[string][]string{}
	maps.Copy(marked, parameters)
	marked[QuotingNeedsUpgrade] = []string{"true"}
	return marked, nil
}

// RequireQuotingMarker fails if a command lacks what MarkQuoting adds. Its sender may have left the
// marker out on purpose. The parameters must have passed ExecutionSeconds.
func RequireQuotingMarker(d *Document, parameters map[string][]string) error {
	needed, err := needsQuoting(d, parameters, CarriedBy(parameters))
	if err != nil || !needed || len(parameters[QuotingNeedsUpgrade]) > 0 {
		return err
	}
	return fleet.CodeErrorf(fleet.Invalid, codeParameters, "a value contains shell syntax, which hosts before release 0.6.0 would run as code").
		WithHint("upgrade this client, or use only letters, digits and %s in the value", safePunctuation)
}

// needsQuoting reports whether Resolve gives an unsafe result for a document, or for one that it runs.
// Validation has limited their nesting.
func needsQuoting(d *Document, parameters map[string][]string, find Find) (bool, error) {
	r := hostResolver(d, parameters, find)
	steps, _, err := r.resolve()
	if err != nil {
		return false, err
	}

	needed := r.quoted
	for i := range steps {
		s := &steps[i]
		if !slices.ContainsFunc(platforms, s.appliesTo) {
			continue
		}
		nested, call := s.carriedDocument(find)
		if nested == nil {
			continue
		}

		nestedNeeds, err := needsQuoting(nested, call.Parameters, find)
		if err != nil {
			return false, fmt.Errorf("step %s runs document %s: %w", s.Name, clip(call.Path), err)
		}
		needed = needed || nestedNeeds
	}
	return needed, nil
}
