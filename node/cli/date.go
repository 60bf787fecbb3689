package cli

import (
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/operator"
)

// Forms in which people type a day or a time. A day in numbers alone begins with
// the year, or has dots: 3/4/2027 is two days, by who reads it.
var (
	dayForms  = []string{"2006-1-2", "2006/1/2", "2.1.2006", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006"}
	timeForms = []string{"2006-1-2 15:04", "2006-1-2T15:04", "2006-1-2 15:04:05", "2006-1-2T15:04:05"}
)

// parseInstant reads a time that names its zone, as programs and tables write it.
func parseInstant(text string) (time.Time, bool) {
	for _, form := range []string{time.RFC3339, operator.DateForm} {
		if t, err := time.Parse(form, strings.ToUpper(strings.TrimSpace(text))); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// parseEnd reads the end of something that is to come. A day alone is meant whole:
// its end is the next midnight here.
func parseEnd(text string, now time.Time) (end time.Time, ok bool) {
	text = strings.Join(strings.Fields(strings.ReplaceAll(text, ",", " ")), " ")
	if d, err := parseDuration(text); err == nil && d > 0 {
		return now.Add(d), true
	}
	if t, ok := parseInstant(text); ok {
		return t, true
	}
	for _, form := range timeForms {
		if t, err := time.ParseInLocation(form, text, now.Location()); err == nil {
			return t, true
		}
	}
	days := func(y int, m time.Month, d int) (time.Time, bool) {
		return time.Date(y, m, d+1, 0, 0, 0, 0, now.Location()), true
	}
	for _, form := range dayForms {
		if t, err := time.ParseInLocation(form, text, now.Location()); err == nil {
			return days(t.Date())
		}
	}
	y, m, d := now.Date()
	for ahead, word := range []string{"today", "tomorrow"} {
		if strings.EqualFold(text, word) {
			return days(y, m, d+ahead)
		}
	}
	for ahead := range 7 {
		if name := now.AddDate(0, 0, ahead).Weekday().String(); strings.EqualFold(text, name) || strings.EqualFold(text, name[:3]) {
			return days(y, m, d+ahead)
		}
	}
	return time.Time{}, false
}

// untilFlag reads --until, in Unix seconds; 0 when it was not given.
func untilFlag(c *cli.Context, now time.Time) (int64, error) {
	text := c.String("until")
	if !c.IsSet("until") {
		return 0, nil
	}
	end, ok := parseEnd(text, now)
	if !ok {
		return 0, usagef("invalid --until %q: expected a date or time", text).WithHint("for example 2027-03-31, friday, 30d or \"2027-03-31 18:00\"")
	}
	if !end.After(now) {
		return 0, usagef("--until %q is in the past", text)
	}
	return end.Unix(), nil
}
