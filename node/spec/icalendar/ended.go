package icalendar

// Whether an invalid event is in the past, judged by the parts of it that can be read.

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
)

// assumedLength is how long an event is taken to last if its end is malformed.
const assumedLength = 366 * day

var (
	yearInText   = lazyregexp.New(`(?:^|[^\dT])(\d{4})`)     // the first four digits of a number, except a time after T
	longDuration = lazyregexp.New(`Y|P[^T]*(?:\d\dM|\d{3})`) // may exceed assumedLength
	untilInRule  = lazyregexp.New(`\bUNTIL=([^;]+)`)
)

// endedBefore reports whether all occurrences of an event ended before t. It is false if that
// is unknown.
func (r *reader) endedBefore(c *component, t time.Time) bool {
	t = t.Add(-2 * day) // allows for an unknown zone, and for dates without their time of day
	start, err := parseMoment(c.text("DTSTART"), utc)
	if err != nil {
		return false
	}
	lasts, known := longestLength(c, start, t.Year())
	if !known {
		return false
	}

	limit := t.Add(-lasts) // every occurrence must start before this
	early := func(text string) bool {
		m, err := parseMoment(text, utc)
		return err == nil && m.wall.Before(limit)
	}
	for _, p := range slices.Concat(c.properties["DTSTART"], c.properties["RDATE"]) {
		for text := range strings.SplitSeq(p.value, ",") {
			if !early(text) {
				return false
			}
		}
	}

	for _, p := range c.properties["RRULE"] {
		if p.value == "" {
			continue
		}

		// An early UNTIL is enough, even if the rest of the rule is invalid.
		if m := untilInRule.FindStringSubmatch(strings.ToUpper(p.value)); m != nil && early(m[1]) {
			continue
		}
		more, err := r.repeat(p.value, start, limit, func(moment) error { return nil })
		if more || err != nil {
			return false
		}
	}
	return true
}

// longestLength returns how long an occurrence of an event can last. known is false if a malformed
// end may be in year or later, or if a malformed duration may exceed assumedLength.
func longestLength(c *component, start moment, year int) (lasts time.Duration, known bool) {
	lasts = day
	for _, p := range c.properties["DTEND"] {
		end, err := parseMoment(p.value, utc)
		switch {
		case err == nil && !end.wall.Before(start.wall):
			lasts = max(lasts, end.wall.Sub(start.wall))
		case namesYearFrom(p.value, year):
			return 0, false
		default:
			lasts = max(lasts, assumedLength)
		}
	}

	for _, p := range c.properties["DURATION"] {
		l, err := parseDuration(p.value)
		switch {
		case err == nil:
			lasts = max(lasts, l.wall+l.exact, l.wall) // the sum can overflow
		case longDuration.MatchString(strings.ToUpper(p.value)):
			return 0, false
		default:
			lasts = max(lasts, assumedLength)
		}
	}
	return lasts, true
}

// namesYearFrom reports whether a malformed date may be in year or later.
func namesYearFrom(text string, year int) bool {
	return slices.ContainsFunc(yearInText.FindAllStringSubmatch(text, -1), func(m []string) bool {
		n, _ := strconv.Atoi(m[1]) // the pattern admits only numbers
		return n >= year
	})
}

// shiftedSeries returns the UIDs of the series that have a RANGE override and may not have ended.
// Such an override can postpone the last occurrences, so the series must have ended long ago.
func (r *reader) shiftedSeries(events []*component) map[string]bool {
	ranged := map[string]bool{}
	for _, c := range events {
		if c.changesRange() {
			ranged[c.text("UID")] = true
		}
	}

	current := map[string]bool{}
	for _, c := range events {
		if uid := c.text("UID"); ranged[uid] && !r.endedBefore(c, r.Now.Add(-assumedLength)) {
			current[uid] = true
		}
	}
	return current
}
