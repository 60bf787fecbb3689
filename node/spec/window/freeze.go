package window

import (
	"fmt"
	"path"
	"slices"
	"time"

	"fleet/node/fleet"
)

// ParseFreeze reads and validates the stored form of a freeze.
func ParseFreeze(content []byte) (*fleet.Freeze, error) {
	f := new(fleet.Freeze)
	if err := decode(content, f); err != nil {
		return nil, err
	}
	for _, pattern := range f.Windows {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return nil, invalid("Windows", "invalid name or pattern %.140q", pattern)
		}
	}
	for i, p := range f.Periods {
		if !p.From.Before(p.Until) {
			return nil, invalid(fmt.Sprintf("period %d: Until", i+1), "it must be after From")
		}
	}
	return f, nil
}

// Frozen returns the period of a freeze that keeps a window from starting at t, or nil.
func Frozen(f *fleet.Freeze, window string, t time.Time) *fleet.FreezePeriod {
	matches := func(pattern string) bool {
		ok, _ := path.Match(pattern, window) // ParseFreeze has accepted the pattern
		return ok
	}
	i := slices.IndexFunc(f.Periods, func(p fleet.FreezePeriod) bool { return !t.Before(p.From) && t.Before(p.Until) })
	if i < 0 || len(f.Windows) > 0 && !slices.ContainsFunc(f.Windows, matches) {
		return nil
	}
	return &f.Periods[i]
}
