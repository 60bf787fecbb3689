package icalendar

// A time in an iCalendar file names its zone with a TZID. That is a well-known name (IANA, Windows
// or Exchange), or refers to a VTIMEZONE component in the same file. A VTIMEZONE consists of
// STANDARD and DAYLIGHT components, called observances, each of which defines when the offset changes:
//
//	BEGIN:DAYLIGHT
//	DTSTART:19810329T020000
//	RRULE:FREQ=YEARLY;BYMONTH=3;BYDAY=-1SU
//	TZOFFSETFROM:+0100
//	TZOFFSETTO:+0200
//	END:DAYLIGHT

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	ics "github.com/arran4/golang-ical"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/schedule"
)

// zone gives the offset from UTC at each instant. It is not a time.Location, because package time
// has no constructor that takes a list of transitions.
type zone struct {
	offset func(time.Time) time.Duration
}

var utc = zoneOf(time.UTC)

func zoneOf(location *time.Location) *zone {
	return &zone{func(t time.Time) time.Duration {
		_, seconds := t.In(location).Zone()
		return time.Duration(seconds) * time.Second
	}}
}

// instant converts a wall-clock time, stored as UTC, to an instant in z. As RFC 5545 requires,
// a skipped or repeated time has the offset from before the change.
func (z *zone) instant(wall time.Time) time.Time {
	// Try the offsets of the previous and the next day. One fits if the zone really has it at the
	// instant that it gives. Both fit a repeated time, and neither fits a skipped one.
	before, after := z.offset(wall.Add(-day)), z.offset(wall.Add(day))
	fits := func(offset time.Duration) bool { return z.offset(wall.Add(-offset)) == offset }
	if !fits(before) && fits(after) {
		return wall.Add(-after)
	}
	return wall.Add(-before)
}

// local returns t with the zone's offset, in the whole minutes that RFC 3339 can store.
func (z *zone) local(t time.Time) time.Time {
	offset := z.offset(t).Truncate(time.Minute)
	location := time.FixedZone("", int(offset.Seconds()))
	return t.In(location)
}

// namedZone returns the zone with an IANA or Windows name, or nil. Thunderbird and Evolution
// add prefixes, as in /mozilla.org/20070129_1/Europe/Berlin.
func namedZone(name string) *time.Location {
	if location := ics.WindowsTimezoneToIANA(name); location != nil {
		return location
	}
	if name == "tzone://Microsoft/Utc" || name == "(UTC) Coordinated Universal Time" {
		return time.UTC
	}

	// The length of the prefix is unknown, so try the last parts of the name, longest suffix first.
	const maxParts = 3 // as in America/Argentina/Salta
	parts := strings.Split(name, "/")
	for i := max(0, len(parts)-maxParts); i < len(parts); i++ {
		suffix := strings.Join(parts[i:], "/")
		if suffix == "" {
			continue
		}
		if location, err := schedule.Zone(suffix); err == nil {
			return location
		}
	}
	return nil
}

// displayName captures the hours and minutes of the optional offset, and the list of places.
var displayName = lazyregexp.New(`^\((?:GMT|UTC)(?:([+-]\d\d)[:.](\d\d))?\) (.{1,100})$`)

// displayedZone returns the zone for one of Exchange's display names, such as "(GMT+10:00)
// Canberra, Melbourne, Sydney", or nil. It takes the first place that has a zone with that
// standard offset in year.
func displayedZone(name string, year int) *time.Location {
	m := displayName.FindStringSubmatch(name)
	if m == nil {
		return nil
	}

	hours, minutes, places := cmp.Or(m[1], "0"), cmp.Or(m[2], "0"), m[3]
	standard, _ := time.ParseDuration(hours + "h" + minutes + "m") // the pattern admits only numbers
	for place := range strings.SplitSeq(places, ",") {
		for _, candidate := range zoneNamesFor(strings.TrimSpace(place)) {
			location := namedZone(candidate)
			if location != nil && standardOffset(location, year) == standard {
				return location
			}
		}
	}
	return nil
}

// zoneNamesFor guesses the Windows name and the IANA names that a place's zone could have.
func zoneNamesFor(place string) []string {
	region, _, _ := strings.Cut(place, " Time (") // Pacific Time (US & Canada)
	names := []string{region + " Standard Time"}
	for area := range strings.FieldsSeq("Africa America Asia Atlantic Australia Europe Indian Pacific US") {
		names = append(names, area+"/"+strings.ReplaceAll(place, " ", "_"))
	}
	return names
}

func standardOffset(location *time.Location, year int) time.Duration {
	// In either hemisphere, standard time has the smaller of the offsets in January and July.
	offset := zoneOf(location).offset
	january := time.Date(year, time.January, 1, 0, 0, 0, 0, time.UTC)
	return min(offset(january), offset(january.AddDate(0, 6, 0)))
}

// zone returns the zone of a TZID. A well-known name takes precedence over the file's
// definition, whose rules may be outdated. An abbreviation such as EST does not.
func (r *reader) zone(id string) (z *zone, err error) {
	if z := r.zones[id]; z != nil {
		return z, nil
	}

	definition := r.definitions[id]
	location := namedZone(id)
	if location == nil && definition == nil {
		location = displayedZone(id, r.Now.Year())
	}

	isFullName := strings.ContainsAny(id, "/ ")
	switch {
	case location != nil && (definition == nil || isFullName):
		z = zoneOf(location)
	case definition == nil:
		return nil, fmt.Errorf("unknown time zone %.80q: it is not an IANA or Windows name, and the file does not define it", id)
	default:
		if z, err = r.parseTimezone(definition); err != nil {
			return nil, fmt.Errorf("time zone %.80q: %w", id, err)
		}
	}
	r.zones[id] = z
	return z, nil
}

// transition is a change of a zone's offset.
type transition struct {
	at       time.Time
	from, to time.Duration
}

// parseTimezone returns the zone that a VTIMEZONE describes.
func (r *reader) parseTimezone(c *component) (*zone, error) {
	var all []transition
	for _, observance := range c.children {
		found, err := r.transitions(observance)
		if err != nil {
			return nil, observance.wrapError(err)
		}
		all = append(all, found...)
	}
	if len(all) == 0 {
		return nil, errors.New("it has no STANDARD or DAYLIGHT rule")
	}

	slices.SortStableFunc(all, func(a, b transition) int { return a.at.Compare(b.at) })
	offset := func(t time.Time) time.Duration { return offsetAt(all, t) }
	return &zone{offset: offset}, nil
}

// offsetAt returns the offset that applies at t. transitions must be sorted, and must not be empty.
func offsetAt(transitions []transition, t time.Time) time.Duration {
	next := sort.Search(len(transitions), func(i int) bool { return transitions[i].at.After(t) })
	if next == 0 { // t precedes all transitions
		return transitions[0].from
	}
	return transitions[next-1].to
}

// transitions returns the changes of offset that a STANDARD or DAYLIGHT component describes.
func (r *reader) transitions(c *component) (all []transition, _ error) {
	from, err := parseOffset(c, "TZOFFSETFROM")
	if err != nil {
		return nil, err
	}
	to, err := parseOffset(c, "TZOFFSETTO")
	if err != nil {
		return nil, err
	}

	// The component's times are local times with the offset that applies before the change.
	before := &zone{func(time.Time) time.Duration { return from }}
	start, err := parseMoment(c.text("DTSTART"), before)
	if err != nil {
		return nil, fmt.Errorf("DTSTART: %w", err)
	}

	// The offset changes at DTSTART, at each RDATE, and at each repetition of an RRULE.
	changes := []moment{start}
	for _, p := range c.properties["RDATE"] {
		for text := range strings.SplitSeq(p.value, ",") {
			m, err := parseMoment(text, before)
			if err != nil {
				return nil, fmt.Errorf("RDATE: %w", err)
			}
			changes = append(changes, m)
		}
	}

	addRepetition := func(m moment) error {
		changes = append(changes, m)
		return nil
	}
	for _, p := range c.properties["RRULE"] {
		if _, err := r.forEachOccurrence(p.value, start, endOfRules, addRepetition); err != nil {
			return nil, err
		}
	}

	for _, change := range changes {
		all = append(all, transition{at: change.instant(), from: from, to: to})
	}
	return all, nil
}

// parseOffset reads a property with an offset from UTC, such as +0100, which must be less than a day.
func parseOffset(c *component, name string) (time.Duration, error) {
	for _, layout := range []string{"-0700", "-070000", "-07:00"} {
		t, err := time.ParseInLocation(layout, c.text(name), time.UTC)
		if err != nil {
			continue
		}

		_, seconds := t.Zone()
		offset := time.Duration(seconds) * time.Second
		if offset.Abs() < day {
			return offset, nil
		}
	}
	return 0, fmt.Errorf("invalid %s %.40q", name, c.text(name))
}
