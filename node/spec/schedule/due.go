package schedule

// This file computes when a schedule is due. A rate (s.every > 0) needs only arithmetic. A cron
// expression is searched one calendar day at a time.
//
// With daylight saving, a wall-clock time such as 02:30 can occur once, twice or not at all on a day.
// Dates and wall-clock times are therefore held as UTC values, in which every day has 24 hours, and
// are converted to instants in the schedule's zone only at the end.

import (
	"slices"
	"time"
)

// Next returns the first due time after t, or zero if there is none.
func (s *Schedule) Next(t time.Time) time.Time {
	if s.every > 0 {
		return s.Last(t).Add(s.every)
	}

	// Start a day early, because a clock change around midnight can move a due time to another date.
	for day := s.day(t).AddDate(0, 0, -1); day.Year() <= lastYear; day = day.AddDate(0, 0, 1) {
		for _, due := range s.times(day) {
			if due.After(t) {
				return due
			}
		}
	}
	return time.Time{}
}

// Last returns the latest due time at or before t, or zero if there is none.
func (s *Schedule) Last(t time.Time) time.Time {
	if s.every > 0 {
		since := t.Sub(s.from) % s.every
		if since < 0 {
			since += s.every
		}
		return t.Add(-since)
	}

	// Start a day late, for the same reason as in Next.
	for day := s.day(t).AddDate(0, 0, 1); day.Year() >= firstYear; day = day.AddDate(0, 0, -1) {
		for _, due := range slices.Backward(s.times(day)) {
			if !due.After(t) {
				return due
			}
		}
	}
	return time.Time{}
}

// day returns t's date in the schedule's zone as midnight UTC, so that date arithmetic is
// unaffected by daylight saving time.
func (s *Schedule) day(t time.Time) time.Time {
	year, month, day := t.In(s.zone).Date()
	return time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
}

// times returns the due times on a calendar day, in order.
func (s *Schedule) times(day time.Time) []time.Time {
	base := day.AddDate(0, 0, -s.offset) // the date that the expression must match
	inYear := base.Year() <= lastYear && s.year[base.Year()]
	if !inYear || !s.months[base.Month()] || !s.onDay(base) {
		return nil
	}

	var all []time.Time
	for _, sinceMidnight := range s.timesOfDay() {
		wall := day.Add(sinceMidnight)
		first := FirstOccurrence(wall, s.zone)
		all = append(all, first)
		if !s.dueInRepeatedHour {
			continue
		}
		if again := secondOccurrence(wall, first); !again.IsZero() {
			all = append(all, again)
		}
	}

	// Repeated times were added in pairs, but the second 02:00 comes after the first 02:30.
	if s.dueInRepeatedHour {
		slices.SortFunc(all, time.Time.Compare)
	}
	return all
}

// timesOfDay returns the wall-clock times that the expression selects, as ascending offsets from 00:00.
func (s *Schedule) timesOfDay() (offsets []time.Duration) {
	for hour := range 24 {
		for minute := range 60 {
			if s.hours[hour] && s.minutes[minute] {
				seconds := (hour*60+minute)*60 + s.second
				offsets = append(offsets, time.Duration(seconds)*time.Second)
			}
		}
	}
	return offsets
}

// secondOccurrence returns when a wall-clock time repeats after first because clocks are set
// back, or zero if it does not repeat.
func secondOccurrence(wall, first time.Time) time.Time {
	_, nextChange := first.ZoneBounds()
	if nextChange.IsZero() {
		return time.Time{}
	}

	// Convert the time with the zone's next offset. It repeats if that offset is in effect by then.
	_, nextOffset := nextChange.Zone()
	if again := wall.Add(-time.Duration(nextOffset) * time.Second); !again.Before(nextChange) {
		return again.In(first.Location())
	}
	return time.Time{}
}

// FirstOccurrence returns the first instant at which a wall-clock time, expressed in UTC,
// occurs in zone. For a skipped time, it returns the end of the gap.
func FirstOccurrence(wall time.Time, zone *time.Location) time.Time {
	t := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), 0, zone)
	_, offset := t.Zone()
	begin, end := t.ZoneBounds() // the period in which this offset applies

	// For a skipped time, time.Date returns an instant on either side of the gap, at which the clock
	// shows another time. The gap is then at one end of that instant's period.
	switch shown := t.Add(time.Duration(offset) * time.Second); {
	case shown.After(wall):
		return begin
	case shown.Before(wall):
		return end
	}

	// time.Date can return either occurrence of a repeated time, so try the previous offset too.
	if !begin.IsZero() {
		_, before := begin.Add(-time.Second).Zone()
		if first := wall.Add(-time.Duration(before) * time.Second); first.Before(begin) {
			return first.In(zone)
		}
	}
	return t
}
