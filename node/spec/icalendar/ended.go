package icalendar

// An invalid event fails the whole calendar, because dropping it could lift a change freeze. The
// exception is an event that has already ended. This file decides that from the parts of the event
// that can still be read. Its estimates lean toward a late end, which keeps the error.

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
)

// assumedLength is how long an event is taken to last if its end is malformed.
const assumedLength = 366 * day

// zoneMargin allows for the error of reading every time as UTC, and every date as midnight.
const zoneMargin = 2 * day

var (
	// yearInText captures the first four digits of a number, except a time after T. For example,
	// it finds only 2027 in "20271340T120000".
	yearInText = lazyregexp.New(`(?:^|[^\dT])(\d{4})`)

	// longDuration matches a malformed duration that may exceed assumedLength: one with years
	// (P1Y), with two digits of months (P18M), or with three digits of any date unit (P400DX).
	longDuration = lazyregexp.New(`Y|P[^T]*(?:\d\dM|\d{3})`)

	untilInRule = lazyregexp.New(`\bUNTIL=([^;]+)`)
)

// endedBefore reports whether all occurrences of an event ended before t. It is false if that
// is unknown.
func (r *reader) endedBefore(c *component, t time.Time) bool {
	latestEnd := t.Add(-zoneMargin)
	start, err := parseMoment(c.text("DTSTART"), utc)
	if err != nil {
		return false
	}
	lasts, known := longestLength(c, start, latestEnd.Year())
	if !known {
		return false
	}

	latestStart := latestEnd.Add(-lasts)
	for _, p := range slices.Concat(c.properties["DTSTART"], c.properties["RDATE"]) {
		for text := range strings.SplitSeq(p.value, ",") {
			if !isDateBefore(text, latestStart) {
				return false
			}
		}
	}

	for _, p := range c.properties["RRULE"] {
		if p.value != "" && !r.ruleStopsBefore(p.value, start, latestStart) {
			return false
		}
	}
	return true
}

// ruleStopsBefore reports whether all occurrences of an RRULE are known to start before limit.
func (r *reader) ruleStopsBefore(rule string, start moment, limit time.Time) bool {
	// An early UNTIL is enough, even if the rest of the rule is invalid.
	until := untilInRule.FindStringSubmatch(strings.ToUpper(rule))
	if until != nil && isDateBefore(until[1], limit) {
		return true
	}

	discard := func(moment) error { return nil }
	more, err := r.forEachOccurrence(rule, start, limit, discard)
	return err == nil && !more
}

// isDateBefore reports whether text is a valid date or time that precedes limit, if read as UTC.
func isDateBefore(text string, limit time.Time) bool {
	m, err := parseMoment(text, utc)
	return err == nil && m.wall.Before(limit)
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
		duration, err := parseDuration(p.value)
		switch {
		case err == nil:
			// A sum of centuries overflows to a negative value. The days alone then count instead.
			total := max(duration.wall+duration.exact, duration.wall)
			lasts = max(lasts, total)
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
// Such an override changes "this and all future occurrences", and so can postpone the last ones.
// The series therefore counts as ended only if all of its events ended assumedLength ago.
func (r *reader) shiftedSeries(events []*component) map[string]bool {
	hasRange := map[string]bool{}
	for _, c := range events {
		if c.changesRange() {
			hasRange[c.text("UID")] = true
		}
	}

	longAgo := r.Now.Add(-assumedLength)
	current := map[string]bool{}
	for _, c := range events {
		uid := c.text("UID")
		if hasRange[uid] && !r.endedBefore(c, longAgo) {
			current[uid] = true
		}
	}
	return current
}
