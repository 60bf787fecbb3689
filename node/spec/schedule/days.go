package schedule

// This file parses the two day fields of a cron expression. Unlike the other fields, they can name
// days that depend on the month, such as its last Friday. Each is therefore parsed into a function
// that tests a date, which is given as midnight UTC.

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
)

// lastDayForm matches L, L-0 to L-30, and either of them with W.
var lastDayForm = lazyregexp.New(`^L(?:-([012]?[0-9]|30))?(W?)$`)

// A movableDay is a day of the month whose number varies between months, such as L or 15W.
type movableDay struct {
	n              int  // the day of the month; 0 is the last day, and -1 the day before it
	nearestWeekday bool // the suffix W: use the nearest day from Monday to Friday
}

func (d movableDay) fallsOn(day time.Time) bool {
	month := day.Month()
	if d.n <= 0 {
		month++ // for time.Date, day 0 of the next month is the last day of this one
	}
	due := time.Date(day.Year(), month, d.n, 0, 0, 0, 0, time.UTC)
	if d.nearestWeekday {
		due = nearestWeekday(due)
	}
	return day.Equal(due)
}

// parseMonthDays parses the day-of-month field. L is the last day, and L-2 is two days before
// it. 15W is the weekday (Monday to Friday) nearest to the 15th, and LW the last weekday.
func (s *Schedule) parseMonthDays(text string) (func(time.Time) bool, error) {
	var days set
	var movable []movableDay
	for item := range strings.SplitSeq(text, ",") {
		if m := lastDayForm.FindStringSubmatch(item); m != nil {
			daysBeforeLast, _ := strconv.Atoi(m[1]) // 0 if it is absent
			movable = append(movable, movableDay{n: -daysBeforeLast, nearestWeekday: m[2] == "W"})
			continue
		}

		number, near := strings.CutSuffix(item, "W")
		if n, ok := monthDay.value(number); ok && near {
			movable = append(movable, movableDay{n: n, nearestWeekday: true})
			continue
		}

		if err := s.add(monthDay, item, &days); err != nil {
			return nil, err
		}
	}

	return func(day time.Time) bool {
		return days[day.Day()] || slices.ContainsFunc(movable, func(d movableDay) bool { return d.fallsOn(day) })
	}, nil
}

// nearestWeekday returns the weekday (Monday to Friday) nearest to day within the same month.
func nearestWeekday(day time.Time) time.Time {
	var nearest, acrossWeekend time.Time
	switch day.Weekday() {
	case time.Saturday:
		nearest = day.AddDate(0, 0, -1)      // Friday
		acrossWeekend = day.AddDate(0, 0, 2) // Monday
	case time.Sunday:
		nearest = day.AddDate(0, 0, 1)        // Monday
		acrossWeekend = day.AddDate(0, 0, -2) // Friday
	default:
		return day
	}

	if nearest.Month() != day.Month() {
		return acrossWeekend
	}
	return nearest
}

// parseWeekdays reads days of the week; 6L is the last Friday of the month, 6#2
// the second, and L alone the last day of the week.
func (s *Schedule) parseWeekdays(text string) (func(time.Time) bool, error) {
	var days, last set
	var nth [6]set // indexed by occurrence in the month
	for item := range strings.SplitSeq(text, ",") {
		if item == "L" {
			item = "SAT"
		}

		// # and L take a single day, not a range.
		if name, digit, isNth := strings.Cut(item, "#"); isNth {
			weekday, ok := weekdayField.value(name)
			if !ok || len(digit) != 1 || digit < "1" || digit > "5" {
				return nil, weekdayField.errInvalidItem(item)
			}
			occurrence := digit[0] - '0'
			nth[occurrence][weekday] = true
			continue
		}
		if name, isLast := strings.CutSuffix(item, "L"); isLast {
			weekday, ok := weekdayField.value(name)
			if !ok {
				return nil, weekdayField.errInvalidItem(item)
			}
			last[weekday] = true
			continue
		}

		if err := s.add(weekdayField, item, &days); err != nil {
			return nil, err
		}
	}

	return func(day time.Time) bool {
		d := int(day.Weekday()) + 1       // Sunday is 0 in package time, and 1 here
		occurrence := (day.Day() + 6) / 7 // 1 for days 1 to 7, 2 for days 8 to 14, and so on
		dueAsLast := last[d] && day.AddDate(0, 0, 7).Month() != day.Month()
		return days[d] || nth[occurrence][d] || dueAsLast
	}, nil
}
