package operator

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
)

// DayForms are the layouts in which people type a date. A numeric date starts with the
// year or has dots, because 3/4/2027 is ambiguous.
var DayForms = []string{"2006-1-2", "2006/1/2", "2.1.2006", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006"}

var clockForms = []string{"15:04", "15:04:05", "3:04pm", "3pm"}

// zoneSuffix matches a time that ends in UTC or GMT+5:30, as the console shows it.
var zoneSuffix = lazyregexp.New(`^(.+) (?:utc|gmt)(?:([+-](?:0?\d|1[0-4]))(?::([0-5]\d))?)?$`)

// ParseWhen reads a past time, or how long ago it was, by default in the zone of now. A date
// alone is the start of that day or, if end is set, its end. Errors name the flag.
func ParseWhen(flag, text string, now time.Time, end bool) (time.Time, error) {
	fields := strings.Fields(strings.ReplaceAll(text, ",", " "))
	words := strings.ToLower(strings.Join(fields, " "))

	duration := strings.ReplaceAll(strings.TrimSuffix(words, " ago"), " ", "")
	if d, err := ParseDuration(duration); err == nil && d > 0 {
		return now.Add(-d), nil
	}
	if t, ok := ParseInstant(text); ok {
		return t, nil
	}

	if m := zoneSuffix.FindStringSubmatch(words); m != nil {
		words = m[1]
		hours, minutes := cmp.Or(m[2], "0"), cmp.Or(m[3], "0")
		offset, _ := time.ParseDuration(hours + "h" + minutes + "m") // the pattern admits only numbers
		now = now.In(time.FixedZone("", int(offset.Seconds())))
	}
	if words == "now" {
		return now, nil
	}

	if at, ok := parseDayAndClock(words, now); ok {
		return at, nil
	}
	if at, ok := parseDay(words, now); ok {
		if end {
			return at.AddDate(0, 0, 1), nil
		}
		return at, nil
	}
	return time.Time{}, Usagef("invalid --%s %q: expected a duration or a time", flag, text).
		WithHint("for example 2h, 7d, yesterday, monday 9:30, 2026-07-07 or 2026-07-07T09:30")
}

// parseDayAndClock reads a time of day, which may follow a day. The default is today.
func parseDayAndClock(text string, now time.Time) (time.Time, bool) {
	// The time of day follows a space, or the T of ISO 8601.
	dayText, clockText := "today", text
	if i := strings.LastIndexAny(text, " t"); i >= 0 {
		dayText, clockText = text[:i], text[i+1:]
	}
	day, ok := parseDay(dayText, now)
	if !ok {
		return time.Time{}, false
	}

	for _, form := range clockForms {
		if clock, err := time.Parse(form, clockText); err == nil {
			return time.Date(day.Year(), day.Month(), day.Day(), clock.Hour(), clock.Minute(), clock.Second(), 0, now.Location()), true
		}
	}
	return time.Time{}, false
}

// parseDay reads a date or the name of a day. A weekday is the most recent one.
func parseDay(text string, now time.Time) (time.Time, bool) {
	today := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, now.Location())
	switch text {
	case "today":
		return today, true
	case "yesterday":
		return today.AddDate(0, 0, -1), true
	}

	for back := range 7 {
		day := today.AddDate(0, 0, -back)
		if name := strings.ToLower(day.Weekday().String()); text == name || text == name[:3] {
			return day, true
		}
	}

	for _, form := range DayForms {
		if t, err := time.ParseInLocation(form, text, now.Location()); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// ParseInstant reads a time that includes its zone.
func ParseInstant(text string) (time.Time, bool) {
	for _, form := range []string{time.RFC3339, DateForm} {
		if t, err := time.Parse(form, strings.ToUpper(strings.TrimSpace(text))); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// ParseDuration is time.ParseDuration that also accepts days, such as 7d.
func ParseDuration(text string) (time.Duration, error) {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseUint(days, 10, 12) // at most 4095 days, so the duration cannot overflow
		if err != nil {
			return 0, fmt.Errorf("%q is not a number of days", text)
		}
		return time.Duration(n) * 24 * time.Hour, nil
	}
	return time.ParseDuration(text)
}
