package targets

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
)

// A labelSelector is a label filter as it was typed: KEY, KEY=A,B, KEY!=A,B or KEY?!=A,B.
type labelSelector struct {
	fleet.LabelFilter
	negated     bool
	mayBeAbsent bool // written with ?!=, so it is not a mistake if no host has the label
}

// ParseLabels splits label selectors into the labels that hosts must have and those that they must not.
func ParseLabels(texts []string) (with, without []fleet.LabelFilter, err error) {
	for _, text := range texts {
		s, err := parseLabel(text)
		if err != nil {
			return nil, nil, err
		}
		if s.negated {
			without = append(without, s.LabelFilter)
		} else {
			with = append(with, s.LabelFilter)
		}
	}
	return with, without, nil
}

func parseLabel(text string) (s labelSelector, _ error) {
	key, values, hasValues := strings.Cut(text, "=")
	key, s.negated = strings.CutSuffix(key, "!")
	if s.negated {
		key, s.mayBeAbsent = strings.CutSuffix(key, "?")
	}

	lacksValue := s.negated && !hasValues
	if key == "" || lacksValue {
		return s, operator.Usagef("invalid --label %q: expected KEY, KEY=VALUE or KEY!=VALUE", text)
	}
	if err := fleet.CheckLabel(key, ""); err != nil { // no host can have an invalid key
		if fixed := respell(text); fixed != "" {
			err = fleet.Errorf(fleet.Invalid, "%w", err).WithHint("did you mean %s?", fixed)
		}
		return s, err
	}

	s.Key = key
	if hasValues {
		s.Values = strings.Split(values, ",")
	}
	return s, nil
}

// String returns the selector as it was typed.
func (s labelSelector) String() string {
	op := "="
	switch {
	case len(s.Values) == 0:
		return s.Key
	case s.mayBeAbsent:
		op = "?!="
	case s.negated:
		op = "!="
	}
	return s.Key + op + strings.Join(s.Values, ",")
}
