package windowcmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/freezes"
	"fleet/node/spec/icalendar"
	"fleet/node/spec/window"
)

// This file implements "fleet freeze put --calendar", which turns the events of an iCalendar file
// into the periods of a freeze. A freeze stores a finite list of periods, so recurring events are
// expanded only up to a date, which is called the horizon.

// importCalendar sets the periods of f from the --calendar file. It returns notes for the user,
// such as which events were left out.
func importCalendar(env *cmdenv.Env, c *cli.Context, f *fleet.Freeze, zone *time.Location) (notes []string, _ error) {
	now := env.Now().In(zone)
	endOfYearAfterNext := fmt.Sprintf("%d-12-31", now.Year()+2)
	horizon := cmdenv.FirstOf(opt.Horizon.Get(c), endOfYearAfterNext)
	until, err := parseHorizon(horizon, now, zone)
	if err != nil {
		return nil, err
	}

	// Without --timezone, all-day events are in the calendar's own time zone.
	options := icalendar.Options{Now: now, Horizon: until}
	if opt.Timezone.Get(c) != "" {
		options.Zone = zone
	}
	calendar, err := readCalendar(env, c, options)
	if err != nil {
		return nil, err
	}

	notes = omissionNotes(calendar, horizon)
	f.Periods = calendar.Periods
	shrinkNotes := freezes.Fit(f, until) // shrinks f if it is too large to store
	return append(notes, shrinkNotes...), nil
}

// parseHorizon returns the time of the horizon, which must be in the future.
func parseHorizon(horizon string, now time.Time, zone *time.Location) (time.Time, error) {
	// Parse it as the end of a period, so that a date includes its whole day.
	const anyStart = "1970-01-01"
	span, err := window.ParsePeriod(anyStart, horizon, zone)
	if err != nil {
		// The error names the field Until, but the user typed --horizon.
		return time.Time{}, window.InField("Horizon", errors.Unwrap(err))
	}
	if !span.Until.After(now) {
		return time.Time{}, cmdenv.Usagef("--horizon: %s is in the past", horizon)
	}
	return span.Until, nil
}

// readCalendar reads and parses the --calendar file.
func readCalendar(env *cmdenv.Env, c *cli.Context, options icalendar.Options) (*icalendar.Calendar, error) {
	path := opt.Calendar.Get(c)
	if strings.Contains(path, "://") {
		return nil, cmdenv.Usagef("--calendar takes a file, not a URL").
			WithHint("curl -fsS URL | fleet freeze put %s --calendar -", c.Args().First())
	}
	b, err := env.ReadBytes(path, icalendar.MaxFile)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}

	calendar, err := icalendar.Read(b, options)
	if err != nil {
		if path == "-" {
			path = "stdin"
		}
		return nil, fleet.Errorf(fleet.KindOf(err), "%s: %w", path, err)
	}
	return calendar, nil
}

// omissionNotes describes the parts of a calendar that were not imported.
func omissionNotes(calendar *icalendar.Calendar, horizon string) (notes []string) {
	var omitted []string
	count := func(n int, noun string) {
		if n > 0 {
			omitted = append(omitted, display.Count(n, noun))
		}
	}
	count(calendar.Past, "past event")
	count(calendar.Cancelled, "cancelled event")
	count(calendar.Superseded, "superseded event")
	count(calendar.Others, "non-event item")

	if len(omitted) > 0 {
		notes = append(notes, "not imported: "+strings.Join(omitted, ", "))
	}
	for _, why := range calendar.Skipped {
		notes = append(notes, "skipped "+why)
	}
	if calendar.Continues {
		notes = append(notes, fmt.Sprintf("recurring events are imported up to %s; run this command again before then", horizon))
	}
	return notes
}
