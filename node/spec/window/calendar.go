package window

import (
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/schedule"
)

// SinceAttribute records when a window's schedule was set, in RFC 3339 format by the client's
// clock. Edits that do not change the schedule preserve the attribute.
const SinceAttribute = "Since"

// Since returns the time from which a version's schedule counts: the earlier of SinceAttribute and
// stamp, the version's timestamp in the Raft log. The timestamp alone is not sufficient, because it
// is in fleet time, the voters' shared clock, which can be far ahead of real time.
func Since(attributes map[string]string, stamp int64) time.Time {
	since := time.Unix(0, stamp)
	if t, err := time.Parse(time.RFC3339, attributes[SinceAttribute]); err == nil && t.Before(since) {
		return t
	}
	return since.Truncate(time.Second)
}

// MaxOffset is the largest ScheduleOffset, in days.
const MaxOffset = 6

const maxSchedule = 256 // bytes, as in SSM

// Calendar is the times at which a window is due.
type Calendar struct {
	zone  *time.Location
	after time.Time // every due time is after this
	end   time.Time // every due time is before this

	next func(time.Time) time.Time // ignores the bounds; nil if the window has no schedule
}

var (
	scheduleForm = lazyregexp.New(`^(?i)(cron|rate|at) ?\( ?([^()]*?) ?\)$`)
	rateForm     = lazyregexp.New(`^([0-9]+) ?(minute|hour|day)s?$`)
)

// CalendarOf validates the schedule of a window that was set at since. A schedule must have
// a due time after since. Errors name the field.
func CalendarOf(w *fleet.Window, since time.Time) (*Calendar, error) {
	zone, err := schedule.Zone(strings.TrimSpace(w.ScheduleTimezone))
	if err != nil {
		return nil, InField("ScheduleTimezone", err)
	}

	c := &Calendar{zone: zone, after: since, end: endOfTime}
	start := since
	if w.StartDate != "" {
		if start, err = parseStart(w.StartDate, zone); err != nil {
			return nil, InField("StartDate", err)
		}
		if start.After(since) {
			c.after = start.Add(-time.Nanosecond) // the start itself can be due
		}
	}
	if w.EndDate != "" {
		c.end, err = parseEnd(w.EndDate, zone)
		if err != nil {
			return nil, InField("EndDate", err)
		}
		if w.StartDate != "" && !c.end.After(start) {
			return nil, invalid("EndDate", "%s must be after the start date, %s", w.EndDate, w.StartDate)
		}
	}

	if err := c.parseSchedule(w, start); err != nil {
		return nil, err
	}
	hasSchedule := c.next != nil
	if hasSchedule && c.Next(since).IsZero() {
		return nil, c.errNeverDue(w, start, since)
	}
	return c, nil
}

// errNeverDue blames the field that keeps a schedule from ever being due. It finds that field by
// ignoring first the end date, and then the start date too.
func (c *Calendar) errNeverDue(w *fleet.Window, start, since time.Time) error {
	if first := c.next(c.after); !first.IsZero() && w.EndDate != "" {
		return invalid("EndDate", "%s is before the first run, %s", w.EndDate, first.In(c.zone).Format(TimeLayout))
	}
	if start.After(since) && !c.next(since).IsZero() {
		return invalid("StartDate", "%s is after the last run of %s", w.StartDate, w.Schedule)
	}
	return invalid("Schedule", "%s matches no time after %s", w.Schedule, since.In(c.zone).Format(TimeLayout))
}

// parseSchedule sets c.next from Schedule and ScheduleOffset. A rate counts from start.
func (c *Calendar) parseSchedule(w *fleet.Window, start time.Time) error {
	if len(w.Schedule) > maxSchedule {
		return invalid("Schedule", "%d bytes exceed the limit of %d", len(w.Schedule), maxSchedule)
	}

	var kind, body string
	text := strings.Join(strings.Fields(w.Schedule), " ")
	if m := scheduleForm.FindStringSubmatch(text); m != nil {
		kind, body = strings.ToLower(m[1]), m[2]
	} else if w.Schedule != "" {
		err := fleet.Errorf(fleet.Invalid, "invalid schedule %.80q: expected cron(...), rate(...) or at(...)", w.Schedule).
			WithHint("for example: cron(0 2 ? * SUN *), rate(12 hours) or at(2027-03-01T02:00:00)")
		return InField("Schedule", errWithCronSuggestion(text, err))
	}

	switch {
	case w.ScheduleOffset < 0 || w.ScheduleOffset > MaxOffset:
		return invalid("ScheduleOffset", "invalid value %d: expected 1 to %d days", w.ScheduleOffset, MaxOffset)
	case w.ScheduleOffset > 0 && kind != "cron":
		return invalid("ScheduleOffset", "it requires a cron(...) schedule")
	}

	switch kind {
	case "cron":
		s, err := schedule.Cron(strings.ToUpper(body), c.zone, w.ScheduleOffset)
		if err != nil {
			return InField("Schedule", errWithCronSuggestion(body, err))
		}
		c.next = s.Next
	case "rate":
		const noZone = ""
		s, err := schedule.Parse("rate("+normalizeRate(body)+")", noZone, start)
		if err != nil {
			return InField("Schedule", err)
		}
		c.next = s.Next
	case "at":
		at, err := parseInstant(body, c.zone)
		if err != nil {
			return InField("Schedule", err)
		}
		c.next = func(t time.Time) time.Time {
			if at.After(t) {
				return at
			}
			return time.Time{}
		}
	}
	return nil
}

// normalizeRate turns "2Hour" into "2 hours", because schedule.Parse requires the space, lower case
// and the correct plural. It returns any other text unchanged.
func normalizeRate(text string) string {
	m := rateForm.FindStringSubmatch(strings.ToLower(text))
	if m == nil {
		return text
	}

	number, unit := m[1], m[2]
	if number != "1" {
		unit += "s"
	}
	return number + " " + unit
}

// Zone returns the window's time zone.
func (c *Calendar) Zone() *time.Location { return c.zone }

// Next returns the first due time after t within the calendar's bounds, in its time zone. It
// is zero if there is none.
func (c *Calendar) Next(t time.Time) time.Time {
	if t.Before(c.after) {
		t = c.after
	}
	if c.next == nil || !t.Before(c.end) {
		return time.Time{}
	}
	if next := c.next(t); !next.IsZero() && next.Before(c.end) {
		return next.In(c.zone)
	}
	return time.Time{}
}
