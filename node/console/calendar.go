package console

import (
	"context"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/freezes"
	"fleet/node/operator/windows"
)

const (
	calendarRuns    = 2 // of one window on one day
	calendarEntries = 20
)

type calendarDay struct {
	Date    string
	Runs    []calendarRun
	More    int // windows that are not in Runs
	Freezes []string
}

type calendarRun struct {
	windows.Occurrence
	Repeats bool // the window runs again on that day
}

// showCalendar returns the days of a month, such as 2027-03, in the user's time zone.
func showCalendar(ctx context.Context, c *caller, req struct{ Month string }) ([]calendarDay, error) {
	from, err := time.ParseInLocation("2006-01", req.Month, now(ctx).Location())
	if err != nil {
		return nil, operator.Usagef("invalid month %.40q: expected YYYY-MM", req.Month)
	}
	runs, err := windows.Daily(ctx, c.api, from, from.AddDate(0, 1, -1).Day(), time.Now(), calendarRuns)
	if err != nil {
		return nil, err
	}
	frozen, err := freezes.List(ctx, c.api)
	days := make([]calendarDay, len(runs))
	for i := range days {
		d, start, end := &days[i], from.AddDate(0, 0, i), from.AddDate(0, 0, i+1)
		for _, o := range runs[i] {
			if j := slices.IndexFunc(d.Runs, func(r calendarRun) bool { return r.Window == o.Window }); j >= 0 {
				d.Runs[j].Repeats = true
			} else {
				d.Runs = append(d.Runs, calendarRun{Occurrence: o})
			}
		}
		for _, f := range frozen {
			if slices.ContainsFunc(f.Periods, func(p fleet.FreezePeriod) bool { return p.From.Before(end) && p.Until.After(start) }) {
				d.Freezes = append(d.Freezes, f.Name)
			}
		}
		d.Date, d.More = start.Format(time.DateOnly), max(0, len(d.Runs)-calendarEntries)
		d.Runs, d.Freezes = first(d.Runs, calendarEntries), first(d.Freezes, calendarEntries)
	}
	return days, err
}
