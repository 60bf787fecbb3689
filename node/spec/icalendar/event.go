package icalendar

// This file expands one event into its occurrences. In RFC 5545, those are DTSTART, each RDATE and
// each repetition of an RRULE, without the EXDATEs. A separate event with a RECURRENCE-ID replaces
// the one occurrence that it names.

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
)

const maxSummary = 100 // characters

// event is a VEVENT that is being expanded.
type event struct {
	reader  *reader // collects the periods of all events
	summary string
	start   moment
	length  length

	// Occurrences that were deleted or moved, in Unix seconds.
	withoutTimes, withoutDays map[int64]bool

	past, current bool // whether the event has ended occurrences, and current or future ones
	empty         bool // whether it has a future occurrence without a length
}

// expand adds the occurrences of event c, except those that are overridden by an event in changes.
func (r *reader) expand(c *component, changes []*component) error {
	e, err := r.newEvent(c)
	if err != nil {
		return err
	}

	if c.text("RECURRENCE-ID") != "" { // an override of a single occurrence; ignore any RRULE copied from the series
		err = e.add(e.start, e.length)
	} else {
		err = e.addSeries(c, changes)
	}
	if err != nil {
		return err
	}

	switch {
	case e.empty:
		r.skip(c, errors.New("it has no length: give it an end time, or make it an all-day event"))
	case e.past && !e.current:
		r.result.Past++
	}
	return nil
}

func (r *reader) newEvent(c *component) (e *event, err error) {
	for _, name := range []string{"DTSTART", "DTEND", "DURATION"} {
		all := c.properties[name]
		contradictsFirst := func(p property) bool { return p.value != all[0].value }
		if slices.ContainsFunc(all, contradictsFirst) {
			return nil, fmt.Errorf("it has more than one %s", name)
		}
	}
	if c.text("DTSTART") == "" {
		return nil, errors.New("it has no DTSTART")
	}

	summary := fmt.Sprintf("%.*s", maxSummary, strings.Join(strings.Fields(c.text("SUMMARY")), " "))
	e = &event{reader: r, summary: summary, withoutTimes: map[int64]bool{}, withoutDays: map[int64]bool{}}
	e.start, err = r.parsePropertyTime(c.properties["DTSTART"][0], c.text("DTSTART"), r.floating)
	if err != nil {
		return nil, err
	}

	switch {
	case c.text("DTEND") != "":
		e.length, err = e.lengthUntil(e.start, c.properties["DTEND"][0], c.text("DTEND"))
	case c.text("DURATION") != "":
		e.length, err = parseDuration(c.text("DURATION"))
	}
	if err != nil {
		return nil, err
	}

	if e.start.date && e.length == (length{}) { // an all-day event without a length lasts one day
		e.length.wall = day
	}
	return e, nil
}

// lengthUntil returns the length from start to the time in text, which is a value of p.
func (e *event) lengthUntil(start moment, p property, text string) (length, error) {
	end, err := e.reader.parsePropertyTime(p, text, e.defaultZone())
	if err != nil {
		return length{}, err
	}
	if end.wall.After(start.wall.AddDate(maxYears, 0, 0)) {
		return length{}, fmt.Errorf("it lasts longer than %d years", maxYears)
	}
	return between(start, end), nil
}

// defaultZone returns the zone for the event's values that do not specify one.
func (e *event) defaultZone() *zone {
	// A start in UTC says nothing about where the event takes place, so use the calendar's zone.
	if e.start.zone == utc {
		return e.reader.floating
	}
	return e.start.zone
}

func (e *event) addSeries(c *component, changes []*component) error {
	if c.text("EXRULE") != "" {
		return errors.New("EXRULE is not supported")
	}

	// Exclusions come first, because add consults them.
	without := slices.Clone(c.properties["EXDATE"])
	for _, change := range changes {
		without = append(without, change.properties["RECURRENCE-ID"][0])
	}
	for _, p := range without {
		if err := e.visitValues(p, e.exclude); err != nil {
			return err
		}
	}

	if err := e.add(e.start, e.length); err != nil {
		return err
	}
	for _, p := range c.properties["RDATE"] {
		if err := e.visitValues(p, e.add); err != nil {
			return err
		}
	}

	addRepetition := func(start moment) error { return e.add(start, e.length) }
	for _, rule := range c.properties["RRULE"] {
		if rule.value == "" {
			continue
		}
		passesHorizon, err := e.reader.forEachOccurrence(rule.value, e.start, e.reader.Horizon, addRepetition)
		if err != nil {
			return err
		}
		if passesHorizon {
			e.current = true
			e.reader.result.Continues = true
		}
	}
	return nil
}

// visitValues calls visit with the occurrence of each comma-separated value of a property.
func (e *event) visitValues(p property, visit func(moment, length) error) error {
	for text := range strings.SplitSeq(p.value, ",") {
		if text == "" {
			continue
		}
		// Each value counts against the limit on the work that one file can cause.
		if err := e.reader.countStep(); err != nil {
			return err
		}

		start, duration, err := e.parseOccurrence(p, strings.ToUpper(text))
		if err != nil {
			return err
		}
		if err := visit(start, duration); err != nil {
			return err
		}
	}
	return nil
}

// parseOccurrence reads one value of p, in any of these forms:
//
//	20270102                          a date
//	20270102T090000                   a time
//	20270102T090000/20270102T100000   a period with an end
//	20270102T090000/PT1H              a period with a duration, which always contains a P
func (e *event) parseOccurrence(p property, text string) (moment, length, error) {
	startText, endText, isPeriod := strings.Cut(text, "/")
	start, err := e.reader.parsePropertyTime(p, startText, e.defaultZone())
	if err != nil {
		return moment{}, length{}, err
	}

	switch {
	case isPeriod && strings.Contains(endText, "P"):
		duration, err := parseDuration(endText)
		return start, duration, err
	case isPeriod:
		duration, err := e.lengthUntil(start, p, endText)
		return start, duration, err
	}

	if start.date { // a date without a time inherits the event's time of day
		timeOfDay := e.start.wall.Sub(e.start.wall.Truncate(day))
		start.wall = start.wall.Add(timeOfDay)
		start.zone = e.start.zone
	}
	return start, e.length, nil
}

// exclude removes an occurrence. Outlook uses a date-time even for an occurrence of an all-day event.
func (e *event) exclude(m moment, _ length) error {
	isMidnight := m.wall.Equal(m.wall.Truncate(day))
	switch {
	case e.start.date && m.zone == utc && !isMidnight:
		// This is local midnight, written in UTC. Convert it back to find the day.
		local := m.wall.Add(e.start.zone.offset(m.wall))
		e.withoutDays[local.Round(day).Unix()] = true
	case e.start.date || m.date:
		e.withoutDays[m.wall.Truncate(day).Unix()] = true
	default:
		e.withoutTimes[m.instant().Unix()] = true
	}
	return nil
}

// add records one occurrence, unless it was excluded or has ended.
func (e *event) add(start moment, l length) error {
	from, until := start.instant(), l.endTime(start)
	switch {
	case e.withoutTimes[from.Unix()] || e.withoutDays[start.wall.Truncate(day).Unix()]:
		return nil
	case until.Before(from):
		return errors.New("it ends before it starts")
	case !until.After(e.reader.Now):
		e.past = true
		return nil
	case until.Equal(from):
		e.empty = true
		return nil
	case until.After(endOfTime):
		return fmt.Errorf("it ends after the year %d", endOfTime.Year()-1)
	}

	shown := e.defaultZone()
	e.current = true
	return e.reader.record(fleet.FreezePeriod{From: shown.local(from), Until: shown.local(until), Summary: e.summary})
}

// occurrence identifies a period.
type occurrence struct {
	from, until time.Time // in UTC
	summary     string
}

func (r *reader) record(p fleet.FreezePeriod) error {
	key := occurrence{p.From.UTC(), p.Until.UTC(), p.Summary}
	if r.seen[key] {
		return nil
	}
	if len(r.seen) == MaxPeriods {
		return fleet.Errorf(fleet.TooLarge, "the calendar has more than %d periods", MaxPeriods)
	}
	r.seen[key] = true
	r.result.Periods = append(r.result.Periods, p)
	return nil
}
