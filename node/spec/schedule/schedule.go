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
	"strings"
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
	hourly                       bool                     // every hour is allowed
	onDay                        func(day time.Time) bool // matches the day-of-month or day-of-week field
	offset                       int                      // days from a matching date to the due date
	extended                     bool                     // see Extended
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
	if m[1] == "rate" {
		return parseRate(m[2], zone, from)
	}

	s := &Schedule{}
	if err := s.parseCron(m[2]); err != nil {
		return nil, err
	}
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
	s.hourly = false
	return s, nil
}

// Extended reports whether an expression is a valid cron expression that releases before 0.4.0
// reject: one with a range that wraps, LW, L-n, a step without a start, no year, a second other
// than 0, or times less than five minutes apart.
func Extended(expression string) bool {
	_, fields, _ := strings.Cut(strings.ToUpper(expression), "(")
	fields, _, _ = strings.Cut(fields, ")")
	s, err := Cron(fields, time.UTC, 0)
	return err == nil && s.extended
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
	var number, unitName, plural string
	m := rateForm.FindStringSubmatch(text)
	if m != nil {
		number, unitName, plural = m[1], m[2], m[3]
	}

	wrongPlural := (number == "1") != (plural == "") // as in "1 hours" or "2 hour"
	if m == nil || wrongPlural {
		return nil, fleet.Errorf(fleet.Invalid, "invalid rate expression rate(%.40s)", text).
			WithHint("for example: rate(30 minutes), rate(1 hour) or rate(2 days)")
	}
	if zone != "" {
		return nil, fleet.Errorf(fleet.Invalid, "a rate expression cannot have a time zone").WithHint("omit the time zone, or use cron(...)")
	}

	n, err := strconv.Atoi(number)
	unit := units[unitName]
	every := time.Duration(n) * unit
	tooLong := n > int(maxRate/unit) // divide, because the product can overflow
	if err != nil || tooLong || every < minRate {
		return nil, fleet.Errorf(fleet.Invalid, "rate(%s) is not between %d minutes and %d days", text, minRate/time.Minute, maxRate/units["day"])
	}
	return &Schedule{every: every, from: from}, nil
}

// field describes the valid values of a cron field.
type field struct {
	name   string
	lo, hi int
	names  []string // names of the values, starting at lo
}

var (
	secondField  = field{"second", 0, 59, nil}
	minuteField  = field{"minute", 0, 59, nil}
	hourField    = field{"hour", 0, 23, nil}
	monthDay     = field{"day of the month", 1, 31, nil}
	monthField   = field{"month", 1, 12, strings.Fields("JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC")}
	weekdayField = field{"day of the week", 1, 7, strings.Fields("SUN MON TUE WED THU FRI SAT")}
	yearField    = field{"year", firstYear, lastYear, nil}
)

// cronFields returns the six fields from minute to year. It stores an optional second in s.
func (s *Schedule) cronFields(text string) ([]string, error) {
	f := strings.Fields(text)

	// Only the day fields can be ?, so its position shows whether six fields start with the second.
	// Both "0 2 * * ? *" (with a year) and "0 0 2 * * ?" (with a second) mean daily at 02:00.
	fiveWithoutYear := len(f) == 5 && slices.Contains(f, "?")
	sixWithoutYear := len(f) == 6 && (f[3] == "?" || f[5] == "?")
	if fiveWithoutYear || sixWithoutYear {
		f = append(f, "*")
		s.extended = true
	}

	if len(f) == 7 {
		second, ok := secondField.value(f[0])
		if !ok {
			return nil, secondField.errInvalidItem(f[0])
		}
		s.second = second
		if f[0] != "0" {
			s.extended = true
		}
		f = f[1:]
	}

	if len(f) != 6 {
		return nil, fleet.Errorf(fleet.Invalid, "cron(%.80s) has %d fields, expected 6", text, len(f)).
			WithHint("the fields are minute, hour, day of the month, month, day of the week and year: cron(0 2 * * ? *)")
	}
	return f, nil
}

func (s *Schedule) parseCron(text string) error {
	f, err := s.cronFields(text)
	if err != nil {
		return err
	}
	monthDays, weekdays := f[2], f[4]
	if (monthDays == "?") == (weekdays == "?") {
		return fleet.Errorf(fleet.Invalid, "cron(%.80s): exactly one of day of the month and day of the week must be ?", text).
			WithHint("for example, Sundays at 02:00: cron(0 2 ? * SUN *)")
	}

	parts := []struct {
		field
		text string
		to   *set
	}{
		{minuteField, f[0], &s.minutes},
		{hourField, f[1], &s.hours},
		{monthField, f[3], &s.months},
		{yearField, f[5], &s.year},
	}
	for _, part := range parts {
		for item := range strings.SplitSeq(part.text, ",") {
			if err := s.add(part.field, item, part.to); err != nil {
				return err
			}
		}
	}

	s.hourly = !slices.Contains(s.hours[:24], false)
	if err := s.checkRate(text); err != nil {
		return err
	}

	if weekdays == "?" {
		s.onDay, err = s.parseMonthDays(monthDays)
	} else {
		s.onDay, err = s.parseWeekdays(weekdays)
	}
	return err
}

// checkRate limits the times in an hour. Some may be closer than minRate, as with the minutes */7,
// where :00 follows :56. Older releases reject that, so it also sets s.extended then.
func (s *Schedule) checkRate(text string) error {
	const maxPerHour = int(time.Hour / minRate)

	var inHour [24]int
	previous := -24 * time.Hour // long enough ago that the first time is never too close
	for at := time.Duration(0); at < 24*time.Hour; at += time.Minute {
		hour := at / time.Hour
		minute := at % time.Hour / time.Minute
		if !s.hours[hour] || !s.minutes[minute] {
			continue
		}

		inHour[hour]++
		if inHour[hour] > maxPerHour {
			return fleet.Errorf(fleet.Invalid, "cron(%.80s) runs more often than every %d minutes", text, minRate/time.Minute).
				WithHint("for example, hourly: cron(0 * * * ? *)")
		}

		if at-previous < minRate {
			s.extended = true
		}
		previous = at
	}
	return nil
}

func (f *field) errInvalidItem(item string) error {
	if f.names != nil {
		first, last := f.names[0], f.names[len(f.names)-1]
		return fleet.Errorf(fleet.Invalid, "invalid %s %.40q: expected %d to %d, or %s to %s", f.name, item, f.lo, f.hi, first, last).
			WithHint("%d is %s", f.lo, f.names[0])
	}
	return fleet.Errorf(fleet.Invalid, "invalid %s %.40q: expected %d to %d", f.name, item, f.lo, f.hi)
}

// add reads one item: *, a value, a range, and any of them with a step. /5 is */5. A range
// such as 22-2 wraps around the end of the field, and its step continues from there.
func (s *Schedule) add(f field, item string, to *set) error {
	span, step, stepped := strings.Cut(item, "/")
	if span == "" && stepped {
		span = "*"
		s.extended = true
	}
	first, last, ok := f.bounds(span, stepped)
	if !ok {
		return f.errInvalidItem(item)
	}

	// A range that wraps is counted past the end of the field: the hours 22-2 become 22-26.
	size := f.hi - f.lo + 1
	if first > last {
		if f.name == yearField.name {
			return fleet.Errorf(fleet.Invalid, "range of years %.40q ends before it starts", item)
		}
		last += size
		s.extended = true
	}

	by := 1
	if stepped {
		n, err := strconv.ParseUint(step, 10, 16)
		if err != nil || n == 0 {
			return f.errInvalidItem(item)
		}
		by = int(n)
	}

	for n := first; n <= last; n += by {
		wrapped := f.lo + (n-f.lo)%size
		to[wrapped] = true
	}
	return nil
}

// bounds reads *, a range or a value. With a step, a value runs to the end of the field.
func (f *field) bounds(span string, stepped bool) (first, last int, ok bool) {
	if span == "*" {
		return f.lo, f.hi, true
	}

	firstText, lastText, isRange := strings.Cut(span, "-")
	first, ok = f.value(firstText)
	switch {
	case !ok:
		return 0, 0, false
	case isRange:
		last, ok = f.value(lastText)
		return first, last, ok
	case stepped:
		return first, f.hi, true
	}
	return first, first, true
}

// value reads a number or name.
func (f *field) value(text string) (int, bool) {
	if i := slices.Index(f.names, strings.ToUpper(text)); i >= 0 {
		return f.lo + i, true
	}
	n, err := strconv.ParseUint(text, 10, 16)
	return int(n), err == nil && int(n) >= f.lo && int(n) <= f.hi
}

// lastDayForm matches L, L-0 to L-30, and either of them with W.
var lastDayForm = lazyregexp.New(`^L(?:-([012]?[0-9]|30))?(W?)$`)

// A movableDay is a day of the month whose number varies between months, such as L or 15W.
type movableDay struct {
	n    int  // the day of the month; 0 is the last day, and -1 the day before it
	near bool // the suffix W: use the nearest day from Monday to Friday
}

func (d movableDay) fallsOn(day time.Time) bool {
	month := day.Month()
	if d.n <= 0 {
		month++ // for time.Date, day 0 of the next month is the last day of this one
	}
	due := time.Date(day.Year(), month, d.n, 0, 0, 0, 0, time.UTC)
	if d.near {
		due = nearestWeekday(due)
	}
	return day.Equal(due)
}

// parseMonthDays parses the day-of-month field. L is the last day, and L-2 is two days before
// it. 15W is the weekday (Monday to Friday) nearest to the 15th, and LW the last weekday.
func (s *Schedule) parseMonthDays(text string) (func(time.Time) bool, error) {
	var days set
	var movable []movableDay
	for item := range strings.SplitSeq(text, ",") {
		if m := lastDayForm.FindStringSubmatch(item); m != nil {
			n, _ := strconv.Atoi(m[1]) // 0 if it is absent
			movable = append(movable, movableDay{n: -n, near: m[2] != ""})
			if item != "L" {
				s.extended = true
			}
			continue
		}

		number, near := strings.CutSuffix(item, "W")
		if n, ok := monthDay.value(number); ok && near {
			movable = append(movable, movableDay{n: n, near: true})
			continue
		}

		if err := s.add(monthDay, item, &days); err != nil {
			return nil, err
		}
	}

	return func(day time.Time) bool {
		return days[day.Day()] || slices.ContainsFunc(movable, func(d movableDay) bool { return d.fallsOn(day) })
	}, nil
}

// nearestWeekday returns the weekday (Monday to Friday) nearest to day within the same month.
func nearestWeekday(day time.Time) time.Time {
	by := 0
	switch day.Weekday() {
	case time.Saturday:
		by = -1
	case time.Sunday:
		by = 1
	}
	if near := day.AddDate(0, 0, by); near.Month() == day.Month() {
		return near
	}

	// The nearest weekday is in another month, so cross the weekend in the other direction.
	return day.AddDate(0, 0, -2*by)
}

// parseWeekdays reads days of the week; 6L is the last Friday of the month, 6#2
// the second, and L alone the last day of the week.
func (s *Schedule) parseWeekdays(text string) (func(time.Time) bool, error) {
	var days, last set
	var nth [6]set // indexed by occurrence in the month
	for item := range strings.SplitSeq(text, ",") {
		if item == "L" {
			item = "SAT"
		}

		// # and L take a single day, not a range.
		if name, digit, isNth := strings.Cut(item, "#"); isNth {
			weekday, ok := weekdayField.value(name)
			if !ok || len(digit) != 1 || digit < "1" || digit > "5" {
				return nil, weekdayField.errInvalidItem(item)
			}
			occurrence := digit[0] - '0'
			nth[occurrence][weekday] = true
			continue
		}
		if name, isLast := strings.CutSuffix(item, "L"); isLast {
			weekday, ok := weekdayField.value(name)
			if !ok {
				return nil, weekdayField.errInvalidItem(item)
			}
			last[weekday] = true
			continue
		}

		if err := s.add(weekdayField, item, &days); err != nil {
			return nil, err
		}
	}

	return func(day time.Time) bool {
		d := int(day.Weekday()) + 1       // Sunday is 0 in package time, and 1 here
		occurrence := (day.Day() + 6) / 7 // 1 for days 1 to 7, 2 for days 8 to 14, and so on
		dueAsLast := last[d] && day.AddDate(0, 0, 7).Month() != day.Month()
		return days[d] || nth[occurrence][d] || dueAsLast
	}, nil
}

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
	for h := range 24 {
		for m := range 60 {
			if !s.hours[h] || !s.minutes[m] {
				continue
			}
			wall := day.Add(time.Duration(h)*time.Hour + time.Duration(m)*time.Minute + time.Duration(s.second)*time.Second)
			first := FirstOccurrence(wall, s.zone)
			all = append(all, first)
			if again := secondOccurrence(wall, first); s.hourly && !again.IsZero() {
				all = append(all, again)
			}
		}
	}

	// Repeated times were added in pairs, but the second 02:00 comes after the first 02:30.
	if s.hourly {
		slices.SortFunc(all, time.Time.Compare)
	}
	return all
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
