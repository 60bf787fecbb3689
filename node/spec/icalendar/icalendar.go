// Package icalendar reads the events of an iCalendar file (RFC 5545) as the periods of a
// change freeze. An event that it cannot interpret is an error unless it has ended, because a
// dropped event would let a window run during a freeze.
package icalendar

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
)

// Limits of a file.
const (
	MaxFile    = 8 << 20 // bytes
	MaxPeriods = 10_000

	maxYears = 200     // length of one occurrence
	maxSteps = 500_000 // occurrences that are examined, past ones included
)

// ErrNoEvents is the error for a valid calendar that is empty.
var ErrNoEvents = errors.New("the file has no events")

// Options say which periods to return.
type Options struct {
	Now     time.Time // periods that have ended are left out
	Horizon time.Time // recurrence rules are expanded up to this time; other events are not limited

	// Zone is the time zone for all-day events and for times without a zone. If it is nil, the
	// calendar's X-WR-TIMEZONE applies, or else UTC.
	Zone *time.Location
}

// Calendar is the result of reading a file.
type Calendar struct {
	Periods   []fleet.FreezePeriod // sorted by start
	Skipped   []string             // events that are invalid but past, or have no length, each with the reason
	Continues bool                 // a rule has occurrences after the horizon

	// Counts of omitted items.
	Past, Cancelled int // events that have ended or were cancelled
	Superseded      int // earlier revisions of events
	Others          int // components that are not events, such as tasks
}

type reader struct {
	Options
	result Calendar
	seen   map[occurrence]bool
	steps  int

	// State of the calendar being read.
	floating    *zone                 // for values that specify no zone
	zones       map[string]*zone      // those already resolved, by TZID
	definitions map[string]*component // the VTIMEZONEs, by TZID
}

// Read returns the current and future periods of a file. Errors are of kind Invalid or
// TooLarge, and name the event.
func Read(b []byte, o Options) (*Calendar, error) {
	r := &reader{Options: o, seen: map[occurrence]bool{}}
	if err := r.read(b); err != nil {
		if fleet.KindOf(err) == fleet.TooLarge {
			return nil, fleet.Errorf(fleet.TooLarge, "%w", err)
		}
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}

	slices.SortFunc(r.result.Periods, func(a, b fleet.FreezePeriod) int {
		return cmp.Or(a.From.Compare(b.From), a.Until.Compare(b.Until), cmp.Compare(a.Summary, b.Summary))
	})
	return &r.result, nil
}

func (r *reader) read(b []byte) error {
	if len(b) > MaxFile {
		return fleet.Errorf(fleet.TooLarge, "the file exceeds the limit of %d MiB", MaxFile>>20)
	}
	calendars, err := parse(b)
	if err != nil {
		return err
	}

	total := 0
	for _, c := range calendars {
		events, err := r.open(c)
		if err != nil {
			return c.wrapError(err)
		}
		total += len(events)
		if c.is("METHOD", "CANCEL") {
			r.result.Cancelled += len(events)
		} else if err := r.readEvents(events); err != nil {
			return err
		}
	}
	if total == 0 {
		return ErrNoEvents
	}
	return nil
}

// open makes c the current calendar and returns its events.
func (r *reader) open(c *component) (events []*component, _ error) {
	switch {
	case c.is("VERSION", "1.0"):
		return nil, errors.New("vCalendar 1.0 is not supported: export the calendar as iCalendar (.ics)")
	case c.text("CALSCALE") != "" && !c.is("CALSCALE", "GREGORIAN"):
		return nil, fmt.Errorf("CALSCALE %.40q is not supported", c.text("CALSCALE"))
	case c.is("X-CALENDAR-TYPE", "DEFAULT_CLOSED"): // set by SSM Change Calendar
		return nil, errors.New("the events of a DEFAULT_CLOSED calendar allow changes, so they cannot be used as a freeze")
	case c.text("DTSTART") != "":
		return nil, errors.New("it has a DTSTART outside of an event")
	}

	r.zones = map[string]*zone{}
	r.definitions = map[string]*component{}
	for _, child := range c.children {
		switch child.name {
		case "VEVENT":
			events = append(events, child)
		case "VTIMEZONE":
			r.definitions[strings.Trim(child.text("TZID"), `"`)] = child
		default:
			r.result.Others++
		}
	}

	r.floating = zoneOf(cmp.Or(r.Zone, time.UTC))
	if id := c.text("X-WR-TIMEZONE"); id != "" && !strings.EqualFold(id, "floating") && r.Zone == nil {
		z, err := r.zone(id)
		if err != nil {
			return nil, fmt.Errorf("X-WR-TIMEZONE: %w", err)
		}
		r.floating = z
	}
	return events, nil
}

// eventID is shared by all revisions of a series, or of the override of one occurrence.
type eventID struct{ uid, recurrence string }

// revision returns which event c is a revision of, and its sequence number.
func (c *component) revision() (id eventID, sequence int) {
	sequence, _ = strconv.Atoi(c.text("SEQUENCE")) // the default is 0
	return eventID{uid: c.text("UID"), recurrence: c.text("RECURRENCE-ID")}, sequence
}

// eventIndex relates the events of a calendar that have the same UID.
type eventIndex struct {
	newest    map[eventID]int         // the highest sequence number
	overrides map[string][]*component // of single occurrences, by UID
}

func indexEvents(events []*component) eventIndex {
	index := eventIndex{newest: map[eventID]int{}, overrides: map[string][]*component{}}
	for _, c := range events {
		id, sequence := c.revision()
		if id.uid == "" {
			continue
		}

		if highest, ok := index.newest[id]; !ok || sequence > highest {
			index.newest[id] = sequence
		}
		if id.recurrence != "" {
			index.overrides[id.uid] = append(index.overrides[id.uid], c)
		}
	}
	return index
}

func (r *reader) readEvents(events []*component) error {
	index := indexEvents(events)
	shifted := r.shiftedSeries(events)
	for _, c := range events {
		err := r.readEvent(c, index)
		if err == nil {
			continue
		}

		// Skipping an event that has not ended would let a window run during a freeze.
		shiftsCurrentSeries := c.changesRange() && shifted[c.text("UID")]
		if shiftsCurrentSeries || fleet.KindOf(err) == fleet.TooLarge || !r.endedBefore(c, r.Now) {
			return c.wrapError(err)
		}
		r.skip(c, err)
	}
	return nil
}

// readEvent adds the periods of an event, or counts it as omitted.
func (r *reader) readEvent(c *component, index eventIndex) error {
	id, sequence := c.revision()
	switch {
	case c.changesRange():
		return errors.New("a change to this and all future occurrences (RANGE) is not supported: make it a separate series")
	case c.invalid != nil:
		return c.invalid
	case id.uid != "" && sequence < index.newest[id]:
		r.result.Superseded++
		return nil
	case c.is("STATUS", "CANCELLED"):
		r.result.Cancelled++
		return nil
	}
	return r.expand(c, index.overrides[id.uid])
}

func (r *reader) skip(c *component, why error) {
	r.result.Skipped = append(r.result.Skipped, c.wrapError(why).Error())
}

// countStep counts one occurrence against maxSteps, which limits the work that a file can cause.
func (r *reader) countStep() error {
	r.steps++
	if r.steps > maxSteps {
		return fleet.Errorf(fleet.TooLarge, "the calendar has more than %d occurrences, past ones included", maxSteps)
	}
	return nil
}
