// Package schedule evaluates SSM schedule expressions, such as cron(0 2 * * ? *) or rate(12 hours).
//
// A cron expression has six fields: minute, hour, day of the month, month, day of the week (1
// is Sunday) and year. It is evaluated in a time zone. The year is optional, and so is a
// leading field with the second.
//
// When daylight saving time starts, a time in the skipped hour is due at the end of the
// gap. When it ends, a repeated time is due at its first occurrence. A nightly backup
// therefore runs exactly once per night. An hourly schedule is also due in the repeated hour,
// unless it was created by Cron.
//
// The package never reads a clock. The same expression and time give the same result on all
// hosts with the same time zone database: the system's, or else the one embedded in the
// binary.
package schedule

import (
	"slices"
	"strconv"
	"time"
	_ "time/tzdata" // minimal hosts may lack a time zone database

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// SSM's limits.
const (
	minRate   = 5 * time.Minute // applies to cron as an average over each hour
	maxRate   = 366 * 24 * time.Hour
	firstYear = 1970
	lastYear  = 2199
)

// Schedule is a parsed schedule expression.
type Schedule struct {
	every time.Duration // interval of a rate; 0 for cron
	from  time.Time     // start time of a rate

	zone                         *time.Location
	minutes, hours, months, year set
	second                       int
	dueInRepeatedHour            bool                     // a time that repeats when clocks are set back is due twice
	onDay                        func(day time.Time) bool // matches the day-of-month or day-of-week field
	offset                       int                      // days from a matching date to the due date
}

// set is the values that a field allows, indexed by value. Years are the largest values of any field.
type set [lastYear + 1]bool

var (
	form     = lazyregexp.New(`^(cron|rate)\(([^()]*)\)$`)
	rateForm = lazyregexp.New(`^([1-9][0-9]{0,5}) (minute|hour|day)(s?)$`)
)

var units = map[string]time.Duration{"minute": time.Minute, "hour": time.Hour, "day": 24 * time.Hour}

// Parse parses an expression that was set at from. A rate counts from that time, and a cron
// expression must match a later time. zone is an IANA name, applies only to cron, and defaults
// to UTC.
func Parse(expression, zone string, from time.Time) (*Schedule, error) {
	m := form.FindStringSubmatch(expression)
	if m == nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid schedule %.80q", expression).
			WithHint("for example, daily at 02:00: cron(0 2 * * ? *); every 12 hours: rate(12 hours)")
	}
	kind, arguments := m[1], m[2]
	if kind == "rate" {
		return parseRate(arguments, zone, from)
	}

	s := &Schedule{}
	if err := s.parseCron(arguments); err != nil {
		return nil, err
	}
	skipsAnHour := slices.Contains(s.hours[:24], false)
	s.dueInRepeatedHour = !skipsAnHour

	var err error
	s.zone, err = Zone(zone)
	if err != nil {
		return nil, err
	}
	if s.Next(from).IsZero() {
		return nil, fleet.Errorf(fleet.Invalid, "%s matches no future date", expression)
	}
	return s, nil
}

// Cron parses the fields of a cron expression. The schedule is due offset calendar days after
// each matching date. A time that repeats when daylight saving ends is due only once, even in
// an hourly schedule.
func Cron(fields string, zone *time.Location, offset int) (*Schedule, error) {
	s := &Schedule{zone: zone, offset: offset}
	if err := s.parseCron(fields); err != nil {
		return nil, err
	}
	return s, nil
}

// Zone returns the time zone with an IANA name. The empty name is UTC.
func Zone(name string) (*time.Location, error) {
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" || name == "localtime" { // these differ between hosts
		return nil, fleet.Errorf(fleet.Invalid, "unknown time zone %.64q", name).WithHint("use a name such as Europe/Berlin or UTC")
	}
	return zone, nil
}

func parseRate(text, zone string, from time.Time) (*Schedule, error) {
	number, unit, ok := splitRate(text)
	if !ok {
		return nil, fleet.Errorf(fleet.Invalid, "invalid rate expression rate(%.40s)", text).
			WithHint("for example: rate(30 minutes), rate(1 hour) or rate(2 days)")
	}
	if zone != "" {
		return nil, fleet.Errorf(fleet.Invalid, "a rate expression cannot have a time zone").WithHint("omit the time zone, or use cron(...)")
	}

	n, err := strconv.Atoi(number)
	every := time.Duration(n) * unit
	tooLong := n > int(maxRate/unit) // divide, because the product can overflow
	if err != nil || tooLong || every < minRate {
		return nil, fleet.Errorf(fleet.Invalid, "rate(%s) is not between %d minutes and %d days", text, minRate/time.Minute, maxRate/units["day"])
	}
	return &Schedule{every: every, from: from}, nil
}

// splitRate splits a text such as "12 hours". It rejects a wrong plural, as in "1 hours" or "2 hour".
func splitRate(text string) (number string, unit time.Duration, ok bool) {
	m := rateForm.FindStringSubmatch(text)
	if m == nil {
		return "", 0, false
	}

	number, unitName, suffix := m[1], m[2], m[3]
	isPlural := suffix == "s"
	needsPlural := number != "1"
	return number, units[unitName], isPlural == needsPlural
}
