package window

// This file parses dates and times entered by users.

import (
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/schedule"
)

// TimeLayout is how messages show the time of a run or a freeze.
const TimeLayout = "2006-01-02 15:04 MST"

// Dates are limited to the same range of years as cron(...) expressions.
const (
	firstYear = 1970
	lastYear  = 2199
)

// The parts of dateForm.
const (
	datePart        = `([0-9]{4}-[0-9]{1,2}-[0-9]{1,2})`       // 2027-12-20
	clockPart       = `([0-9]{1,2}:[0-9]{2})`                  // 18:00
	optionalSeconds = `(?:(:[0-9]{2})(?:\.[0-9]+)?)?`          // :30 or :30.125
	optionalOffset  = ` ?(Z|UTC|[+-][0-9]{2}(?::?[0-9]{2})?)?` // Z, UTC, +01, +0100 or +01:00
)

var (
	endOfTime = time.Date(lastYear+1, time.January, 2, 0, 0, 0, 0, time.UTC)

	// dateForm captures the date, the time without seconds, the seconds with their colon, and the
	// offset. Only the date is required. Fractions of a second are dropped.
	dateForm = lazyregexp.New(`^` + datePart + `(?:[T ]` + clockPart + optionalSeconds + optionalOffset + `)?$`)
)

// ParsePeriod reads the bounds of a freeze. Each is a date, a time in zone, or a time with
// an offset, in ISO 8601. An until without a time includes that day. The result is in zone.
// Errors name the field, From or Until.
func ParsePeriod(from, until string, zone *time.Location) (p fleet.FreezePeriod, err error) {
	p.From, err = parseStart(from, zone)
	if err != nil {
		return fleet.FreezePeriod{}, InField("From", err)
	}
	p.Until, err = parseEnd(until, zone)
	if err != nil {
		return fleet.FreezePeriod{}, InField("Until", err)
	}
	if !p.From.Before(p.Until) {
		return fleet.FreezePeriod{}, invalid("Until", "%s must be after the start, %s", until, from)
	}
	return p, nil
}

// ParseTime reads a time in ISO 8601, or the start of a date. The default zone is UTC.
func ParseTime(text string) (time.Time, error) { return parseStart(text, time.UTC) }

// What a date without a time of day stands for, in days after the start of that date.
const (
	startOfDay = 0
	endOfDay   = 1
)

// parseStart returns a time, or the start of a date.
func parseStart(text string, zone *time.Location) (time.Time, error) {
	t, _, err := parseDate(text, zone, startOfDay)
	return t, err
}

// parseEnd returns a time, or the start of the day after a date.
func parseEnd(text string, zone *time.Location) (time.Time, error) {
	t, _, err := parseDate(text, zone, endOfDay)
	return t, err
}

// parseInstant returns a time, and rejects a date.
func parseInstant(text string, zone *time.Location) (time.Time, error) {
	t, timed, err := parseDate(text, zone, startOfDay)
	if err != nil {
		return time.Time{}, err
	}
	if !timed {
		return time.Time{}, fleet.Errorf(fleet.Invalid, "%s requires a time of day, such as %sT02:00:00", text, t.Format(time.DateOnly))
	}
	return t, nil
}

// parseDate parses a date with an optional time of day. If there is no time, it uses defaultTime,
// which is startOfDay or endOfDay. A time skipped by a daylight saving change becomes the next
// valid time, and a repeated time resolves to its first occurrence.
func parseDate(text string, zone *time.Location, defaultTime int) (t time.Time, timed bool, err error) {
	singleSpaced := strings.Join(strings.Fields(text), " ")
	m := dateForm.FindStringSubmatch(strings.ToUpper(singleSpaced))
	if m == nil {
		return t, false, fleet.Errorf(fleet.Invalid, "invalid date %.40q: expected a form such as 2027-12-20, 2027-12-20T18:00 or 2027-12-20T18:00:00+01:00", text)
	}

	date, clock, seconds, offset := m[1], m[2], m[3], m[4]
	timed = clock != ""
	days := 0 // to add after parsing
	switch {
	case !timed:
		clock = "00:00"
		days = defaultTime
	case clock == "24:00" && strings.Trim(seconds, ":0") == "": // package time rejects the hour 24
		clock = "00:00"
		days = endOfDay
	}
	if seconds == "" {
		seconds = ":00"
	}

	complete := date + " " + clock + seconds + " " + numericOffset(offset)
	t, err = time.ParseInLocation("2006-1-2 15:04:05 -0700", complete, time.UTC)
	switch {
	case err != nil:
		return time.Time{}, false, fleet.Errorf(fleet.Invalid, "invalid date %.40q: there is no such day or time", text)
	case t.Year() < firstYear || t.Year() > lastYear:
		return time.Time{}, false, fleet.Errorf(fleet.Invalid, "invalid date %.40q: expected a year from %d to %d", text, firstYear, lastYear)
	case offset == "": // t was parsed as UTC, but is a wall-clock time in zone
		return schedule.FirstOccurrence(t.AddDate(0, 0, days), zone), timed, nil
	}
	return t.AddDate(0, 0, days).In(zone), timed, nil
}

// numericOffset converts an offset that dateForm has captured to the form +hhmm.
func numericOffset(offset string) string {
	if offset == "" || offset == "Z" || offset == "UTC" {
		return "+0000"
	}
	if len(offset) == len("+hh") {
		return offset + "00"
	}
	return strings.ReplaceAll(offset, ":", "")
}
