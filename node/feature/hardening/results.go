package hardening

// This file turns oscap's results into a state, and decides whether they can be relied on.

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/scap"
)

// maxDetails limits the bytes of a profile's explanations, so that all profiles fit into the inventory.
const maxDetails = 200 << 10

// readResults reads oscap's results and its ARF report into s.
func (s *state) readResults(results, arf string) error {
	rules, err := parseFile(results, func(r io.Reader) (rules []scap.Result, err error) {
		s.Summary.ContentVersion, rules, err = scap.ParseResults(r)
		return rules, err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("oscap wrote no results: %w", err)
	} else if err != nil {
		return fmt.Errorf("cannot read the results of oscap: %w", err)
	}
	s.recordResults(rules)

	// The results hold without their explanations.
	details, err := parseFile(arf, scap.Explain)
	size := 0
	for i := range s.Results {
		r := &s.Results[i]
		size += len(details[r.Rule])
		switch {
		case r.Result != scap.Fail:
		case err != nil:
			r.Detail = fmt.Sprintf("cannot read the ARF report: %.80v", err)
		case size > maxDetails:
			r.Detail = "see the ARF report"
		default:
			r.Detail = details[r.Rule]
		}
	}
	return nil
}

// recordResults adds the results to s. It sets Summary.Unknown if they are too incomplete to rely on.
func (s *state) recordResults(rules []scap.Result) {
	for _, r := range rules {
		s.Results = append(s.Results, inventoryspec.ScapResult{
			Profile:  s.Summary.Profile,
			Rule:     r.Rule,
			Result:   r.Result,
			Severity: r.Severity,
			Title:    r.Title,
		})
	}

	counts := s.countResults()
	withoutError := counts[scap.Pass] + counts[scap.Fail] + counts[scap.NotApplicable] + counts[scap.Manual] + counts["informational"]
	broken := len(rules) - withoutError

	sum := &s.Summary
	sum.PassedCount = inventoryspec.N(counts[scap.Pass])
	sum.FailedCount = inventoryspec.N(counts[scap.Fail])
	sum.ManualCount = inventoryspec.N(counts[scap.Manual])
	sum.NotApplicableCount = inventoryspec.N(counts[scap.NotApplicable])
	sum.ErrorCount = inventoryspec.N(broken)

	sum.Unknown = s.whyNoEvidence()
	if broken > 0 {
		sum.Unknown = fmt.Sprintf("%d of %d rules could not be evaluated", broken, len(rules))
	}
}

func (s *state) countResults() map[string]int {
	counts := map[string]int{}
	for _, r := range s.Results {
		counts[r.Result]++
	}
	return counts
}

// whyNoEvidence describes a scan that checked little or nothing, which must not look like a pass. It
// returns "" for any other.
func (s *state) whyNoEvidence() string {
	counts, rules := s.countResults(), len(s.Results)
	switch {
	case s.checked() == 0:
		return "no rule of the profile was checked: the content may be for another operating system or release"
	case 2*counts[scap.Manual] > rules:
		return fmt.Sprintf("%d of %d rules were not checked: oscap may lack a check engine that the content needs", counts[scap.Manual], rules)
	case 2*counts[scap.NotApplicable] > rules:
		return fmt.Sprintf("%d of %d rules do not apply: the content may treat this host as a container, for example if it has no kernel package",
			counts[scap.NotApplicable], rules)
	}
	return ""
}

// checked counts the rules that passed or failed.
func (s *state) checked() int {
	counts := s.countResults()
	return counts[scap.Pass] + counts[scap.Fail]
}

// outlives reports whether s stays in place after a later scan, because that failed with scanErr or
// checked almost nothing. A host that never checks much, such as a container, still gets new results.
func (s *state) outlives(later *state, scanErr error) bool {
	if scanErr != nil {
		return s.checked() > 0
	}
	return later.whyNoEvidence() != "" && 2*later.checked() < s.checked()
}

// after returns s as it stands after a later scan that it outlives.
func (s *state) after(later *state, scanErr error) *state {
	kept := *s
	kept.Summary.LaterFailure = fmt.Sprintf("with %s: %s", later.Summary.Content, later.Summary.Unknown)

	// Content that is for another system says nothing about this one. If the same content no longer
	// applies, the host has changed.
	forAnotherSystem := scanErr == nil && later.Summary.Content != s.Summary.Content
	if !forAnotherSystem {
		kept.Summary.Unknown = later.Summary.Unknown
	}
	return &kept
}
