package icalendar

// Values of properties: times, durations and recurrence rules.

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/teambition/rrule-go"

	"fleet/node/lib/lazyregexp"
)

const (
	day       = 24 * time.Hour
	firstYear = 1601 // where Outlook's time zone rules start

	maxRule     = 512 // bytes
	maxInterval = 10000
)

// The two halves of durationForm. Every unit is optional.
const (
	weeksAndDaysForm = `(?:(\d{1,4})W)?(?:(\d{1,5})D)?`
	clockUnitsForm   = `(?:(\d{1,6})H)?(?:(\d{1,7})M)?(?:(\d{1,9})S)?`
)

var (
	endOfRules = time.Date(2201, time.January, 1, 0, 0, 0, 0, time.UTC) // time zone rules are expanded up to this time
	endOfTime  = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)

	// durationForm captures the weeks, days, hours, minutes and seconds of a duration such as P1DT12H.
	durationForm = lazyregexp.New(`^\+?P` + weeksAndDaysForm + `(?:T` + clockUnitsForm + `)?$`)
)

// moment is a date or a time in a zone.
type moment struct {
	wall time.Time // wall-clock time, stored as UTC
	zone *zone
	date bool // it has no time of day
}

func (m moment) instant() time.Time { return m.zone.instant(m.wall) }

var momentLayouts = []string{
	"20060102", "20060102T150405", "20060102T150405Z",
	time.DateOnly, "2006-01-02T15:04:05", "2006-01-02T15:04:05Z",
}

// parseMoment reads a date, a time in UTC, or a time in z.
func parseMoment(text string, z *zone) (moment, error) {
	text = strings.ToUpper(strings.TrimSpace(text))
	for _, layout := range momentLayouts {
		if wall, err := time.Parse(layout, text); err == nil && wall.Year() >= firstYear {
			if strings.HasSuffix(layout, "Z") {
				z = utc
			}
			return moment{wall: wall.Truncate(time.Second), zone: z, date: !strings.Contains(layout, "T")}, nil
		}
	}
	return moment{}, fmt.Errorf("invalid date %.40q: expected a form such as 20271220 or 20271220T180000", text)
}

// parsePropertyTime parses one date or time value of property p. floating is the time zone for a value
// that specifies none.
func (r *reader) parsePropertyTime(p property, text string, floating *zone) (m moment, err error) {
	m, err = parseMoment(text, floating)
	if err != nil {
		return m, fmt.Errorf("%s: %w", p.name, err)
	}

	id := strings.TrimSpace(p.params["TZID"])
	if id == "" || m.zone == utc { // a trailing Z overrides the TZID
		return m, nil
	}
	m.zone, err = r.zone(id)
	if err != nil {
		return m, fmt.Errorf("%s: %w", p.name, err)
	}
	return m, nil
}

// length is how long an event lasts. wall is wall-clock time, which stretches or shrinks
// across daylight saving changes, and exact is elapsed time.
type length struct{ wall, exact time.Duration }

func between(start, end moment) length {
	if start.zone == end.zone {
		return length{wall: end.wall.Sub(start.wall)}
	}
	return length{exact: end.instant().Sub(start.instant())}
}

func (l length) endTime(start moment) time.Time {
	end := start.zone.instant(start.wall.Add(l.wall)).Add(l.exact)

	// If clocks skip from 02:00 to 03:00, an event from 02:30 to 03:15 starts at 03:30, after its
	// end. Such an event keeps its length instead.
	if from := start.instant(); !end.After(from) {
		return from.Add(l.wall).Add(l.exact)
	}
	return end
}

func parseDuration(text string) (length, error) {
	m := durationForm.FindStringSubmatch(strings.ToUpper(text))
	if m == nil || strings.Join(m[1:], "") == "" {
		return length{}, fmt.Errorf("invalid duration %.40q: expected a form such as P2D or PT90M", text)
	}

	n := func(i int) time.Duration {
		value, _ := strconv.Atoi(m[i]) // 0 if the part is absent
		return time.Duration(value)
	}
	weeks, days, hours, minutes, seconds := n(1), n(2), n(3), n(4), n(5)

	const maxDays = 99999 // keeps the length within the range of time.Duration
	return length{
		wall:  min(7*weeks+days, maxDays) * day,
		exact: hours*time.Hour + minutes*time.Minute + seconds*time.Second,
	}, nil
}

// parseRule parses an RRULE. It returns UNTIL separately, because comparing it depends on the
// time zone. It rejects rules that the rrule library cannot expand in bounded time.
//
// An example is FREQ=MONTHLY;BYDAY=-1FR;UNTIL=20271231, for the last Friday of each month.
func parseRule(text string, start moment) (_ *rrule.RRule, until *moment, _ error) {
	if len(text) > maxRule {
		return nil, nil, errors.New("it is too long")
	}

	var parts []string
	withoutSpaces := strings.Join(strings.Fields(text), "")
	for part := range strings.SplitSeq(strings.ToUpper(withoutSpaces), ";") {
		switch key, value, _ := strings.Cut(part, "="); {
		case key == "UNTIL":
			m, err := parseMoment(value, start.zone)
			if err != nil {
				return nil, nil, err
			}
			until = &m
		case key == "BYEASTER", key == "DTSTART": // the library accepts these, but they are not standard
			return nil, nil, fmt.Errorf("%s is not supported", key)
		case part != "" && part != "RSCALE=GREGORIAN": // that scale is the default, so it is dropped
			parts = append(parts, part)
		}
	}

	o, err := rrule.StrToROption(strings.Join(parts, ";"))
	if err != nil {
		return nil, nil, err
	}
	if err := checkRuleLimits(o); err != nil {
		return nil, nil, err
	}

	if start.date {
		o.Byhour, o.Byminute, o.Bysecond = nil, nil, nil
	}
	o.Dtstart = start.wall
	o.Until = endOfTime // by default, the library stops after 290 years
	rule, err := rrule.NewRRule(*o)
	return rule, until, err
}

// checkRuleLimits rejects a rule that repeats too often or too rarely, or names an impossible day.
func checkRuleLimits(o *rrule.ROption) error {
	moreThanDaily := o.Freq > rrule.DAILY // the constants ascend from YEARLY to SECONDLY
	if moreThanDaily || len(o.Byminute) > 1 || len(o.Bysecond) > 1 {
		return errors.New("rules that repeat by the hour, minute or second are not supported")
	}
	if o.Interval > maxInterval {
		return fmt.Errorf("INTERVAL exceeds the limit of %d", maxInterval)
	}

	// N is the 2 of BYDAY=2MO, the second Monday. A negative N counts from the end.
	byMonth := o.Freq == rrule.MONTHLY || len(o.Bymonth) > 0
	beyondFifth := func(d rrule.Weekday) bool { return max(d.N(), -d.N()) > 5 }
	if byMonth && slices.ContainsFunc(o.Byweekday, beyondFifth) {
		return errors.New("a day of the week occurs at most 5 times in a month")
	}
	return nil
}

// forEachOccurrence calls visit with each occurrence of a rule before limit, and reports whether more follow.
func (r *reader) forEachOccurrence(text string, start moment, limit time.Time, visit func(moment) error) (more bool, _ error) {
	rule, until, err := parseRule(text, start)
	if err != nil {
		return false, fmt.Errorf("RRULE %.80q: %w", text, err)
	}

	next := rule.Iterator()
	wall, ok := next()
	if !ok {
		return false, fmt.Errorf("RRULE %.80q matches no date", text)
	}

	for ; ok; wall, ok = next() {
		m := moment{wall: wall, zone: start.zone, date: start.date}
		nearLimit := wall.After(limit.Add(-day)) // offsets are below a day, so earlier times need no conversion
		switch {
		case until != nil && m.after(*until):
			return false, nil
		case nearLimit && !m.instant().Before(limit):
			return true, nil
		}
		if err := r.countStep(); err != nil {
			return false, err
		}
		if err := visit(m); err != nil {
			return false, err
		}
	}
	return false, nil
}

// after reports whether an occurrence is past the UNTIL of its rule. Exporters disagree on
// the zone of an all-day event's UNTIL, so that day is included under either reading.
func (m moment) after(until moment) bool {
	if until.date {
		return !m.wall.Before(until.wall.Add(day))
	}

	afterAsInstant := m.instant().After(until.instant())
	if m.date {
		return afterAsInstant && m.wall.After(until.wall)
	}
	return afterAsInstant
}
