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
	fits := func(periods []fleet.FreezePeriod) bool {
		smaller := *f
		smaller.Periods = periods
		content, err := window.Encode(&smaller)
		return err == nil && len(content) <= document.MaxContent
	}
	if fits(f.Periods) {
		return nil
	}

	// Try ever shorter summaries: first with all periods, then with only the near ones.
	all := merge(f.Periods)
	near := slices.DeleteFunc(slices.Clone(all), func(p fleet.FreezePeriod) bool { return !p.From.Before(horizon) })
	for _, periods := range [][]fleet.FreezePeriod{all, near} {
		for _, width := range []int{100, 40, 20, 10, 0} {
			short := slices.Clone(periods)
			for i := range short {
				short[i].Summary = strings.TrimSpace(fmt.Sprintf("%.*s", width, short[i].Summary))
			}
			if len(short) == 0 || !fits(short) {
				continue
			}

			const why = "to fit the size limit, "
			if len(all) < len(f.Periods) {
				notes = append(notes, why+"periods that overlap or adjoin are merged")
			}
			if !slices.Equal(short, periods) {
				notes = append(notes, why+"summaries are shortened or omitted")
			}
			if len(periods) < len(all) {
				firstDropped := all[len(periods)].From.Format(time.DateOnly)
				notes = append(notes, why+"periods from "+firstDropped+" on are not imported; run this command again before then")
			}
			f.Periods = short
			return notes
		}
	}
	return nil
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
