package schedule

// This file parses the fields of a cron expression into sets of allowed values:
//
//	[second] minute hour day-of-month month day-of-week [year]
//
// Exactly one of the two day fields is "?", which means unused. days.go parses the other one.

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
)

// field describes the valid values of a cron field.
type field struct {
	name   string
	lo, hi int
	names  []string // names of the values, starting at lo
}

var (
	secondField  = field{"second", 0, 59, nil}
	minuteField  = field{"minute", 0, 59, nil}
	hourField    = field{"hour", 0, 23, nil}
	monthDay     = field{"day of the month", 1, 31, nil}
	monthField   = field{"month", 1, 12, strings.Fields("JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC")}
	weekdayField = field{"day of the week", 1, 7, strings.Fields("SUN MON TUE WED THU FRI SAT")}
	yearField    = field{"year", firstYear, lastYear, nil}
)

// cronFields returns the six fields from minute to year. It stores an optional second in s.
func (s *Schedule) cronFields(text string) ([]string, error) {
	f := strings.Fields(text)

	// Only the day fields can be ?, so its position shows whether six fields start with the second.
	// Both "0 2 * * ? *" (with a year) and "0 0 2 * * ?" (with a second) mean daily at 02:00.
	fiveWithoutYear := len(f) == 5 && slices.Contains(f, "?")
	sixWithoutYear := len(f) == 6 && (f[3] == "?" || f[5] == "?")
	if fiveWithoutYear || sixWithoutYear {
		f = append(f, "*")
	}

	if len(f) == 7 {
		second, ok := secondField.value(f[0])
		if !ok {
			return nil, secondField.errInvalidItem(f[0])
		}
		s.second = second
		f = f[1:]
	}

	if len(f) != 6 {
		return nil, fleet.Errorf(fleet.Invalid, "cron(%.80s) has %d fields, expected 6", text, len(f)).
			WithHint("the fields are minute, hour, day of the month, month, day of the week and year: cron(0 2 * * ? *)")
	}
	return f, nil
}

func (s *Schedule) parseCron(text string) error {
	f, err := s.cronFields(text)
	if err != nil {
		return err
	}
	minutes, hours, monthDays, months, weekdays, years := f[0], f[1], f[2], f[3], f[4], f[5]
	if (monthDays == "?") == (weekdays == "?") {
		return fleet.Errorf(fleet.Invalid, "cron(%.80s): exactly one of day of the month and day of the week must be ?", text).
			WithHint("for example, Sundays at 02:00: cron(0 2 ? * SUN *)")
	}

	parts := []struct {
		field
		text string
		to   *set
	}{
		{minuteField, minutes, &s.minutes},
		{hourField, hours, &s.hours},
		{monthField, months, &s.months},
		{yearField, years, &s.year},
	}
	for _, part := range parts {
		for item := range strings.SplitSeq(part.text, ",") {
			if err := s.add(part.field, item, part.to); err != nil {
				return err
			}
		}
	}

	if err := s.checkRate(text); err != nil {
		return err
	}

	if weekdays == "?" {
		s.onDay, err = s.parseMonthDays(monthDays)
	} else {
		s.onDay, err = s.parseWeekdays(weekdays)
	}
	return err
}

// checkRate fails if the schedule is due more often in an hour than minRate allows on average.
func (s *Schedule) checkRate(text string) error {
	const maxPerHour = int(time.Hour / minRate)

	perHour := 0
	for minute := range 60 {
		if s.minutes[minute] {
			perHour++
		}
	}
	if perHour > maxPerHour {
		return fleet.Errorf(fleet.Invalid, "cron(%.80s) runs more often than every %d minutes", text, minRate/time.Minute).
			WithHint("for example, hourly: cron(0 * * * ? *)")
	}
	return nil
}

func (f *field) errInvalidItem(item string) error {
	if f.names != nil {
		first, last := f.names[0], f.names[len(f.names)-1]
		return fleet.Errorf(fleet.Invalid, "invalid %s %.40q: expected %d to %d, or %s to %s", f.name, item, f.lo, f.hi, first, last).
			WithHint("%d is %s", f.lo, f.names[0])
	}
	return fleet.Errorf(fleet.Invalid, "invalid %s %.40q: expected %d to %d", f.name, item, f.lo, f.hi)
}

// add reads one item: *, a value, a range, and any of them with a step. /5 is */5. A range
// such as 22-2 wraps around the end of the field, and its step continues from there.
func (s *Schedule) add(f field, item string, to *set) error {
	span, step, stepped := strings.Cut(item, "/")
	if span == "" && stepped {
		span = "*"
	}
	first, last, ok := f.bounds(span, stepped)
	if !ok {
		return f.errInvalidItem(item)
	}

	// A range that wraps is counted past the end of the field: the hours 22-2 become 22-26.
	size := f.hi - f.lo + 1
	if first > last {
		if f.name == yearField.name {
			return fleet.Errorf(fleet.Invalid, "range of years %.40q ends before it starts", item)
		}
		last += size
	}

	by := 1
	if stepped {
		n, err := strconv.ParseUint(step, 10, 16)
		if err != nil || n == 0 {
			return f.errInvalidItem(item)
		}
		by = int(n)
	}

	for n := first; n <= last; n += by {
		wrapped := f.lo + (n-f.lo)%size
		to[wrapped] = true
	}
	return nil
}

// bounds reads *, a range or a value. With a step, a value runs to the end of the field.
func (f *field) bounds(span string, stepped bool) (first, last int, ok bool) {
	if span == "*" {
		return f.lo, f.hi, true
	}

	firstText, lastText, isRange := strings.Cut(span, "-")
	first, ok = f.value(firstText)
	switch {
	case !ok:
		return 0, 0, false
	case isRange:
		last, ok = f.value(lastText)
		return first, last, ok
	case stepped:
		return first, f.hi, true
	}
	return first, first, true
}

// value reads a number or name.
func (f *field) value(text string) (int, bool) {
	if i := slices.Index(f.names, strings.ToUpper(text)); i >= 0 {
		return f.lo + i, true
	}
	n, err := strconv.ParseUint(text, 10, 16)
	return int(n), err == nil && int(n) >= f.lo && int(n) <= f.hi
}
