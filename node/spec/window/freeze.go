package window

import (
	"fmt"
	"path"
	"slices"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// patternForm is the syntax of a window name pattern. It excludes text that could never match
// a name, such as a list with commas or spaces.
var patternForm = lazyregexp.New(`^[a-zA-Z0-9_.*?\[\]^-]{1,128}$`)

// ParseFreeze reads and validates the stored form of a freeze.
func ParseFreeze(content []byte) (*fleet.Freeze, error) {
	f := new(fleet.Freeze)
	if err := decode(content, f, document.MaxContent); err != nil {
		return nil, err
	}

	if len(f.Description) > maxDescription {
		return nil, invalid("Description", "%d bytes exceed the limit of %d", len(f.Description), maxDescription)
	}
	for _, pattern := range f.Windows {
		if _, err := path.Match(pattern, ""); err != nil || !patternForm.MatchString(pattern) {
			return nil, invalid("Windows", "invalid name or pattern %.140q", pattern)
		}
	}

	for i, p := range f.Periods {
		if p.From.IsZero() {
			return nil, invalid(fmt.Sprintf("period %d: From", i+1), "it is required")
		}
		if !p.From.Before(p.Until) {
			return nil, invalid(fmt.Sprintf("period %d: Until", i+1), "it must be after From")
		}
	}
	return f, nil
}

// Covers reports whether a freeze applies to the named window. patterns is the freeze's
// validated Windows field.
func Covers(patterns []string, window string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := path.Match(pattern, window) // ParseFreeze has accepted the pattern
		return ok
	})
}

// Frozen returns the period of a freeze that keeps a window from starting at t, or nil.
func Frozen(f *fleet.Freeze, window string, t time.Time) *fleet.FreezePeriod {
	i := slices.IndexFunc(f.Periods, func(p fleet.FreezePeriod) bool { return !t.Before(p.From) && t.Before(p.Until) })
	if i < 0 || !Covers(f.Windows, window) {
		return nil
	}
	return &f.Periods[i]
}

// NextTransition reports whether a period covers a time, and when that changes; zero is never.
// It sorts periods in place.
func NextTransition(periods []fleet.FreezePeriod, at time.Time) (closed bool, next time.Time) {
	slices.SortFunc(periods, func(a, b fleet.FreezePeriod) int { return a.From.Compare(b.From) })
	for _, p := range periods {
		switch {
		case !p.Until.After(at):
		// The period is over.
		case !p.From.After(at):
			// Continue from its end, because another period may overlap or adjoin it.
			closed = true
			at = p.Until
		case !closed:
			return false, p.From
		}
	}

	if closed {
		return true, at
	}
	return false, time.Time{}
}
