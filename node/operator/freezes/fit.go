package freezes

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/window"
)

// Fit shrinks an imported freeze that is too large to store, and returns notes on what it did.
// It drops the periods that start after horizon only as a last resort. If even that is not
// enough, f stays unchanged. The periods must be sorted by start.
func Fit(f *fleet.Freeze, horizon time.Time) (notes []string) {
	if fitsWith(*f, f.Periods) {
		return nil
	}

	merged := merge(f.Periods)
	kept := merged
	shortened, ok := shortenToFit(f, kept)
	if !ok {
		kept = slices.DeleteFunc(slices.Clone(merged), func(p fleet.FreezePeriod) bool { return !p.From.Before(horizon) })
		shortened, ok = shortenToFit(f, kept)
	}
	if !ok {
		return nil
	}

	const why = "to fit the size limit, "
	if len(merged) < len(f.Periods) {
		notes = append(notes, why+"periods that overlap or adjoin are merged")
	}
	if !slices.Equal(shortened, kept) {
		notes = append(notes, why+"summaries are shortened or omitted")
	}
	if dropped := merged[len(kept):]; len(dropped) > 0 { // they are sorted, so kept is a prefix
		firstDropped := dropped[0].From.Format(time.DateOnly)
		notes = append(notes, why+"periods from "+firstDropped+" on are not imported; run this command again before then")
	}
	f.Periods = shortened
	return notes
}

// fitsWith reports whether f could be stored with these periods in place of its own.
func fitsWith(f fleet.Freeze, periods []fleet.FreezePeriod) bool {
	f.Periods = periods
	content, err := window.Encode(&f)
	return err == nil && len(content) <= document.MaxContent
}

// shortenToFit returns a copy of periods whose summaries are short enough for f to be stored. It
// fails if there are no periods, or if they are too large even without summaries.
func shortenToFit(f *fleet.Freeze, periods []fleet.FreezePeriod) (_ []fleet.FreezePeriod, ok bool) {
	if len(periods) == 0 {
		return nil, false
	}

	for _, maxCharacters := range []int{100, 40, 20, 10, 0} {
		short := slices.Clone(periods)
		for i := range short {
			short[i].Summary = strings.TrimSpace(fmt.Sprintf("%.*s", maxCharacters, short[i].Summary))
		}
		if fitsWith(*f, short) {
			return short, true
		}
	}
	return nil, false
}

// merge joins sorted periods that overlap or adjoin. Each result has the summary of its first part.
func merge(periods []fleet.FreezePeriod) (merged []fleet.FreezePeriod) {
	for _, p := range periods {
		if last := len(merged) - 1; last < 0 || p.From.After(merged[last].Until) {
			merged = append(merged, p)
		} else if p.Until.After(merged[last].Until) {
			merged[last].Until = p.Until
		}
	}
	return merged
}
