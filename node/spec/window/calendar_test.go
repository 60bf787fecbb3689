package window

import (
	"errors"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
)

var saturday = time.Date(2026, 11, 21, 12, 0, 0, 0, time.UTC)

// wantField checks that err is an invalid-input error that names field and contains text.
func wantField(t *testing.T, err error, field, text string) {
	t.Helper()
	var named *FieldError
	if !errors.As(err, &named) || fleet.KindOf(err) != fleet.Invalid || !strings.HasPrefix(err.Error(), field+": ") || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v; want an error in %s with %q", err, field, text)
	}
}

func TestFirstRuns(t *testing.T) {
	const berlin = "Europe/Berlin"
	for _, c := range []struct {
		w    fleet.Window
		want string // the first two runs
	}{
		{fleet.Window{}, ""},
		{fleet.Window{ScheduleTimezone: berlin, StartDate: "2020-01-01", EndDate: "2020-01-01"}, ""},
		{fleet.Window{Schedule: "  CRON ( 0  2 ? * sun * )\n", ScheduleTimezone: " Europe/Berlin "}, "2026-11-22T02:00:00+01:00 2026-11-29T02:00:00+01:00"},
		{fleet.Window{Schedule: "cron(0 2 ? * fril *)"}, "2026-11-27T02:00:00Z 2026-12-25T02:00:00Z"},
		{fleet.Window{Schedule: "cron(0 12 * * ? *)"}, "2026-11-22T12:00:00Z 2026-11-23T12:00:00Z"},
		{fleet.Window{Schedule: "cron(0 30 23 ? * TUE#3 *)", ScheduleOffset: 6}, "2026-11-23T23:30:00Z 2026-12-21T23:30:00Z"}, // the base date is past
		{fleet.Window{Schedule: "cron(0 2 20 11 ? 2026)", ScheduleOffset: 2}, "2026-11-22T02:00:00Z"},
		{fleet.Window{Schedule: "cron(0 2 31 12 ? 2026)", ScheduleOffset: 1}, "2027-01-01T02:00:00Z"},
		{fleet.Window{Schedule: "cron(0 0 * * ? *)", StartDate: "2027-01-01", EndDate: "2027-01-01"}, "2027-01-01T00:00:00Z"},
		{fleet.Window{Schedule: "cron(0 2 * * ? *)", EndDate: "2026-11-23T02:00"}, "2026-11-22T02:00:00Z"},
		{fleet.Window{Schedule: "cron(0 2 * * ? *)", StartDate: "2020-01-01"}, "2026-11-22T02:00:00Z 2026-11-23T02:00:00Z"},
		{fleet.Window{Schedule: "Rate(1 Hours)", ScheduleTimezone: berlin}, "2026-11-21T14:00:00+01:00 2026-11-21T15:00:00+01:00"},
		{fleet.Window{Schedule: "rate(2 day)", StartDate: "2026-12-01 03:15:07"}, "2026-12-01T03:15:07Z 2026-12-03T03:15:07Z"},
		{fleet.Window{Schedule: "rate(7 days)", StartDate: "2019-01-01T03:15:00+09:00", ScheduleTimezone: "Asia/Tokyo"}, "2026-11-24T03:15:00+09:00 2026-12-01T03:15:00+09:00"},
		{fleet.Window{Schedule: "at(2027-03-01T02:00:30)", ScheduleTimezone: berlin}, "2027-03-01T02:00:30+01:00"},
		{fleet.Window{Schedule: "AT(2027-03-01 02:00)"}, "2027-03-01T02:00:00Z"},
		{fleet.Window{Schedule: "at(2027-03-01T02:00:00Z)", ScheduleTimezone: berlin}, "2027-03-01T03:00:00+01:00"},
	} {
		calendar, err := CalendarOf(&c.w, saturday)
		if err != nil {
			t.Errorf("%+v: %v", c.w, err)
			continue
		}
		var got []string
		for due := calendar.Next(time.Time{}); !due.IsZero() && len(got) < 2; due = calendar.Next(due) {
			got = append(got, due.Format(time.RFC3339Nano))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v: %v; want %s", c.w, got, c.want)
		}
		if due := calendar.Next(saturday.AddDate(9000, 0, 0)); !due.IsZero() {
			t.Errorf("%+v: due at %s", c.w, due)
		}
	}
}

func TestBadCalendars(t *testing.T) {
	const daily = "cron(0 2 * * ? *)"
	for text, want := range map[string]string{
		" ":                       "expected cron(...), rate(...) or at(...)",
		"sunday 02:00":            "expected cron(...), rate(...) or at(...)",
		"0 2 1 * 1":               "expected cron(...), rate(...) or at(...)", // crontab's "the 1st or any Monday" has no cron(...) equivalent
		"0 2 * * 0":               "write it as cron(0 2 ? * SUN *)",
		"cron(0 2 * * 1-5)":       "write it as cron(0 2 ? * MON-FRI *)",
		"30 4 * * 5-7":            "write it as cron(30 4 ? * FRI-SAT,SUN *)",
		"30 4 * * 1-5/2,7":        "write it as cron(30 4 ? * MON-FRI/2,SUN *)",
		"*/15 * 1,15 * *":         "write it as cron(*/15 * 1,15 * ? *)",
		"@weekly":                 "write it as cron(0 0 ? * SUN *)",
		"0 2 ? * 1":               "write it as cron(0 2 ? * 1 *)",
		"0 2 ? * SUN *":           "write it as cron(0 2 ? * SUN *)",
		"cron(0 25 * * ? *)":      `invalid hour "25"`,
		"cron(0 2 30 2 ? *)":      "matches no time after 2026-11-21 12:00 UTC",
		"rate(4 minutes)":         "is not between",
		"rate(1 week)":            "invalid rate",
		"at(2026-11-21T12:00:00)": "matches no time after",
		"at(2027-03-01)":          "requires a time of day",
		"at(2027-02-30T02:00:00)": "no such day",
		strings.Repeat("1,", 200): "exceed the limit",
	} {
		_, err := CalendarOf(&fleet.Window{Schedule: text}, saturday)
		wantField(t, err, "Schedule", want)
	}
	for _, c := range []struct {
		w           fleet.Window
		field, want string
	}{
		{fleet.Window{ScheduleTimezone: "Mars/Olympus"}, "ScheduleTimezone", "unknown time zone"},
		{fleet.Window{Schedule: "rate(1 day)", ScheduleTimezone: "Local"}, "ScheduleTimezone", "unknown time zone"},
		{fleet.Window{Schedule: daily, ScheduleOffset: 7}, "ScheduleOffset", "1 to 6"},
		{fleet.Window{Schedule: daily, ScheduleOffset: -1}, "ScheduleOffset", "1 to 6"},
		{fleet.Window{Schedule: "rate(1 day)", ScheduleOffset: 1}, "ScheduleOffset", "requires a cron"},
		{fleet.Window{ScheduleOffset: 1}, "ScheduleOffset", "requires a cron"},
		{fleet.Window{StartDate: "01/02/2027"}, "StartDate", "expected a form"},
		{fleet.Window{Schedule: "at(2027-03-01T02:00:00)", StartDate: "2027-03-02"}, "StartDate", "after the last run"},
		{fleet.Window{EndDate: "9999-12-31"}, "EndDate", "1970 to 2199"},
		{fleet.Window{StartDate: "2027-01-02", EndDate: "2027-01-01"}, "EndDate", "after the start date"},
		{fleet.Window{Schedule: daily, EndDate: "2026-11-21"}, "EndDate", "before the first run, 2026-11-22 02:00 UTC"},
	} {
		_, err := CalendarOf(&c.w, saturday)
		wantField(t, err, c.field, c.want)
	}
}

func TestParsePeriod(t *testing.T) {
	santiago, err := time.LoadLocation("America/Santiago") // 2027-09-05 has no midnight
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range [][3]string{
		{"2027-12-20", "2028-01-03", "2027-12-20T00:00:00-03:00 2028-01-04T00:00:00-03:00"},
		{"2027-09-05", " 2027-9-5 ", "2027-09-05T01:00:00-03:00 2027-09-06T00:00:00-03:00"},
		{"2027-09-04 8:30", "2027-09-04", "2027-09-04T08:30:00-04:00 2027-09-05T01:00:00-03:00"},
		{"2027-12-20t18:00:05.250z", "2027-12-21T00:00", "2027-12-20T15:00:05-03:00 2027-12-21T00:00:00-03:00"},
		{"2027-12-20 18:00 +0530", "2027-12-20T24:00", "2027-12-20T09:30:00-03:00 2027-12-21T00:00:00-03:00"},
		{"2027-12-20T18:00+01", "2027-12-20 18:00 UTC", "2027-12-20T14:00:00-03:00 2027-12-20T15:00:00-03:00"},
	} {
		p, err := ParsePeriod(c[0], c[1], santiago)
		if got := p.From.Format(time.RFC3339Nano) + " " + p.Until.Format(time.RFC3339Nano); err != nil || got != c[2] {
			t.Errorf("%q to %q: %s, %v; want %s", c[0], c[1], got, err, c[2])
		}
	}
	for _, c := range [][4]string{
		{"", "2028-01-03", "From", "expected a form"},
		{"20.12.2027", "2028-01-03", "From", "expected a form"},
		{"2027-12-20 18:00 CST", "2028-01-03", "From", "expected a form"},
		{"2027-12-20", "2027-12-32", "Until", "no such day"},
		{"2027-12-20", "2027-12-20T24:00:01", "Until", "no such day"},
		{"2027-12-20", "2027-12-19", "Until", "must be after"},
	} {
		_, err := ParsePeriod(c[0], c[1], time.UTC)
		wantField(t, err, c[2], c[3])
	}
}

func TestSince(t *testing.T) {
	stamp := saturday.Add(time.Millisecond).UnixNano()
	for attribute, want := range map[string]time.Time{
		"":                     saturday,
		"yesterday":            saturday,
		"2026-11-21T11:00:00Z": saturday.Add(-time.Hour),
		"2026-11-21T13:00:00Z": saturday, // the client's clock is ahead
	} {
		if got := Since(map[string]string{SinceAttribute: attribute}, stamp); !got.Equal(want) {
			t.Errorf("%q: %s; want %s", attribute, got, want)
		}
	}
}

// FuzzCalendar checks that an accepted schedule has a run, and that its runs increase.
func FuzzCalendar(f *testing.F) {
	f.Add("cron(30 2 ? * SUN#5,2L *)", "Europe/Berlin", 3, "2027-01-01", "2030-01-01T02:00+01:00")
	f.Add("rate(90 minutes)", "Australia/Lord_Howe", 0, "1970-01-01", "")
	f.Add("at(2027-03-28T02:30:15)", "Europe/Berlin", 0, "", "")
	f.Add("0 2 * * 5-7", "", 0, "", "")
	f.Fuzz(func(t *testing.T, schedule, zone string, offset int, start, end string) {
		c, err := CalendarOf(&fleet.Window{Schedule: schedule, ScheduleTimezone: zone, ScheduleOffset: offset, StartDate: start, EndDate: end}, saturday)
		if err != nil {
			if _, named := errors.AsType[*FieldError](err); !named || fleet.KindOf(err) != fleet.Invalid {
				t.Fatal(err)
			}
			return
		}
		last := saturday
		for i := range 5 {
			due := c.Next(last)
			if due.IsZero() && (i > 0 || schedule == "") {
				break
			}
			if !due.After(last) || due.Location() != c.Zone() {
				t.Fatalf("after %s: %s", last, due)
			}
			last = due
		}
	})
}
