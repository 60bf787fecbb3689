package window

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/schedule"
)

// SinceAttribute is the attribute of a window's version that says when its schedule was
// set, in RFC 3339 by the client's clock. An edit that keeps the schedule keeps it.
const SinceAttribute = "Since"

// Since returns the time from which the schedule of a version counts. The stamp alone would
// not do: fleet time can be far ahead of the calendar.
func Since(attributes map[string]string, stamp int64) time.Time {
	since := time.Unix(0, stamp)
	if t, err := time.Parse(time.RFC3339, attributes[SinceAttribute]); err == nil && t.Before(since) {
		return t
	}
	return since.Truncate(time.Second)
}

// Calendar is the times at which a window is due.
type Calendar struct {
	since    time.Time
	schedule *schedule.Schedule // nil if the window has none
}

// CalendarOf validates the schedule of a window that was set at since. Errors name the field.
func CalendarOf(w *fleet.Window, since time.Time) (c *Calendar, err error) {
	c = &Calendar{since: since}
	if w.Schedule != "" {
		c.schedule, err = schedule.Parse(w.Schedule, w.ScheduleTimezone, since)
	}
	return c, In("Schedule", err)
}

// Next returns the first due time after t and after since, in the window's time zone. It
// is zero if there is none.
func (c *Calendar) Next(t time.Time) time.Time {
	if c.schedule == nil {
		return time.Time{}
	}
	if t.Before(c.since) {
		t = c.since
	}
	return c.schedule.Next(t)
}
