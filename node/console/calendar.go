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

	daysInMonth := from.AddDate(0, 1, -1).Day()
	runs, err := windows.Daily(ctx, c.api, from, daysInMonth, time.Now(), calendarRuns)
	if err != nil {
		return nil, err
	}

	frozen, err := freezes.List(ctx, c.api)
	if err != nil {
		return nil, err
	}

	days := make([]calendarDay, len(runs))
	for i := range days {
		start := from.AddDate(0, 0, i)
		end := from.AddDate(0, 0, i+1)
		days[i] = calendarDayOf(start, end, runs[i], frozen)
	}
	return days, nil
}

// calendarDayOf lists each window once, and the freezes that overlap the day from start to end.
func calendarDayOf(start, end time.Time, runs []windows.Occurrence, frozen []*freezes.Freeze) calendarDay {
	day := calendarDay{Date: start.Format(time.DateOnly)}
	for _, occurrence := range runs {
		earlier := slices.IndexFunc(day.Runs, func(r calendarRun) bool { return r.Window == occurrence.Window })
		if earlier >= 0 {
			day.Runs[earlier].Repeats = true
		} else {
			day.Runs = append(day.Runs, calendarRun{Occurrence: occurrence})
		}
	}

	overlaps := func(p fleet.FreezePeriod) bool { return p.From.Before(end) && p.Until.After(start) }
	for _, freeze := range frozen {
		if slices.ContainsFunc(freeze.Periods, overlaps) {
			day.Freezes = append(day.Freezes, freeze.Name)
		}
	}

	day.More = max(0, len(day.Runs)-calendarEntries)
	day.Runs = first(day.Runs, calendarEntries)
	day.Freezes = first(day.Freezes, calendarEntries)
	return day
}
