package document

// This file checks a parameter's value against the limits that its document declares: the number of
// items, the length, the allowed values and the pattern.

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// checkLimits checks a typed value against the declared limits. Its errors do not
// show the value: it may be a secret.
func (p *Parameter) checkLimits(v any) error {
	switch v := v.(type) {
	case string:
		return p.checkText(v)
	case int64, bool:
		s, _ := scalarText(v)
		return p.checkText(s)
	case []any:
		if err := p.checkItemCount(len(v)); err != nil {
			return err
		}
		for i, e := range v {
			s, ok := e.(string)
			if !ok {
				continue // MapList elements are maps, so string limits do not apply
			}
			if err := p.checkText(s); err != nil {
				return fmt.Errorf("element %d: %w", i+1, err)
			}
		}
	case map[string]any:
		return p.checkItemCount(len(v))
	}
	return nil
}

func (p *Parameter) checkItemCount(n int) error {
	if !inSpan(n, p.MinItems, p.MaxItems) {
		return fmt.Errorf("got %d items, expected %s", n, formatRange(p.MinItems, p.MaxItems))
	}
	return nil
}

func (p *Parameter) checkText(s string) error {
	if n := utf8.RuneCountInString(s); !inSpan(n, p.MinChars, p.MaxChars) {
		return fmt.Errorf("got %d characters, expected %s", n, formatRange(p.MinChars, p.MaxChars))
	}
	if len(p.AllowedValues) > 0 && !slices.Contains(p.AllowedValues, s) {
		return fmt.Errorf("expected one of %s", shorten(strings.Join(p.AllowedValues, ", "), maxText))
	}
	if p.pattern != nil && !p.pattern.MatchString(s) {
		// A pattern that mentions {{fleet-secret:...}} exists to demand a secret, so say that in words.
		if p.Interpolation == WithStored && strings.Contains(p.AllowedPattern, "fleet-secret") {
			return fmt.Errorf("expected a reference to a secret, such as {{ssm-secure:NAME}}")
		}
		return PatternError{p.AllowedPattern}
	}
	return nil
}

// inSpan reports whether n is between low and high. A negative high means no upper limit.
func inSpan(n, low, high int) bool {
	return n >= low && (high < 0 || n <= high)
}

func formatRange(low, high int) string {
	if high < 0 {
		return fmt.Sprintf("%d or more", low)
	}
	return fmt.Sprintf("%d to %d", low, high)
}

// A PatternError means that a value does not match the allowedPattern of its parameter.
type PatternError struct{ Pattern string }

func (e PatternError) Error() string {
	return "the value does not match " + shorten(e.Pattern, maxText)
}
