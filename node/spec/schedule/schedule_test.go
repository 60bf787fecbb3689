package schedule

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func parse(t testing.TB, expression, zone string) *Schedule {
	t.Helper()
	s, err := Parse(expression, zone, time.Unix(0, 0))
	if err != nil {
		t.Fatalf("%s: %v", expression, err)
	}
	return s
}

// TestNext checks expressions against the behavior described in the SSM user guide.
func TestNext(t *testing.T) {
	now := time.Date(2026, 11, 21, 12, 0, 0, 0, time.UTC) // a Saturday
	for expression, want := range map[string]string{
		"cron(0 2 * * ? *)":                     "2026-11-22 02:00",
		"cron(0 2 ? * SUN *)":                   "2026-11-22 02:00",
		"cron(0 2 ? * 7#3 *)":                   "2026-12-19 02:00",
		"cron(0 0 L * ? *)":                     "2026-11-30 00:00",
		"cron(15 10 ? * 6L 2026)":               "2026-11-27 10:15",
		"cron(0/5 8-17 ? * 2-6 *)":              "2026-11-23 08:00",
		"cron(0 0 1,15,L * ? *)":                "2026-11-30 00:00",
		"cron(0 2 ? * FRI-7,1-MON *)":           "2026-11-22 02:00",
		"cron(0 2 ? * FRI-MON *)":               "2026-11-22 02:00",
		"cron(0 22-2 * * ? *)":                  "2026-11-21 22:00",
		"cron(0 22-2 ? * MON *)":                "2026-11-23 00:00", // the hours are those of one calendar day
		"cron(0 23-4/2 ? * MON *)":              "2026-11-23 01:00", // a step continues across the wrap
		"cron(0 0 1 DEC-FEB/2 ? 2027)":          "2027-02-01 00:00",
		"cron(0 0 30-2 12 ? *)":                 "2026-12-01 00:00",
		"cron(0 0 LW * ? *)":                    "2026-11-30 00:00",
		"cron(0 0 LW 1 ? *)":                    "2027-01-29 00:00",
		"cron(0 0 LW 7 ? *)":                    "2027-07-30 00:00",
		"cron(0 0 L-2 * ? *)":                   "2026-11-28 00:00",
		"cron(0 0 L-2W * ? *)":                  "2026-11-27 00:00",
		"cron(0 0 L-2 2 ? 2028)":                "2028-02-27 00:00",
		"cron(0 0 L-30 2-5 ? *)":                "2027-03-01 00:00", // February has no such day
		"cron(0 0 22W * ? *)":                   "2026-11-23 00:00",
		"cron(0 0 1W 8 ? *)":                    "2027-08-02 00:00",
		"cron(0 0 1W 5 ? *)":                    "2027-05-03 00:00",
		"cron(0 0 31W 1 ? *)":                   "2027-01-29 00:00",
		"cron(0 0 31W 2,7 ? 2027)":              "2027-07-30 00:00",
		"cron(*/20 * * * ? *)":                  "2026-11-21 12:20",
		"cron(0 12 * * ? *)":                    "2026-11-22 12:00",
		"cron(30 4 29 feb ? *)":                 "2028-02-29 04:30",
		"cron(0 0 ? FEB MON#5 *)":               "2044-02-29 00:00",
		"cron(0 0 ? * MON,WED-FRI 2028-2030/2)": "2028-01-03 00:00",
		"cron(0 9 */7 * ?)":                     "2026-11-22 09:00",
		"cron(0 /59 * ? * THU *)":               "2026-11-26 00:00",
		"cron(0 /59 * ? * SAT *)":               "2026-11-21 12:59",
		"cron(0 30 2 ? * MON)":                  "2026-11-23 02:30",
		"cron(0 30 2 1 * ?)":                    "2026-12-01 02:30",
		"cron(30 0 12 * * ? *)":                 "2026-11-21 12:00", // 30 seconds from now
		"cron(*/7 * * * ? *)":                   "2026-11-21 12:07",
		"rate(1 day)":                           "2026-11-22 00:00",
		"rate(45 minutes)":                      "2026-11-21 12:45",
	} {
		if got := parse(t, expression, "").Next(now).Format("2006-01-02 15:04"); got != want {
			t.Errorf("%s after %s: %s; want %s", expression, now, got, want)
		}
	}
	past := parse(t, "cron(0 0 1 1 ? 2020)", "")
	if next, last := past.Next(now), past.Last(now); !next.IsZero() || last.Year() != 2020 {
		t.Errorf("past year: next %s, last %s", next, last)
	}
	if last := parse(t, "cron(0 0 1 1 ? 2030)", "").Last(now); !last.IsZero() {
		t.Errorf("future year: last %s", last)
	}
	if last := parse(t, "cron(0 0 * * ? *)", "").Last(now.AddDate(200, 0, 0)); last.Year() != lastYear {
		t.Errorf("clock far ahead: last %s", last)
	}
	hourly, err := Parse("rate(1 hour)", "", now.Add(17*time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	if last := hourly.Last(now); !last.Equal(now.Add(-43 * time.Minute)) {
		t.Errorf("rate that starts in the future: last %s", last)
	}
}

func TestRefusals(t *testing.T) {
	for expression, want := range map[string]string{
		"":                          "invalid schedule",
		"0 2 * * *":                 "invalid schedule",
		"cron(0 2 * * ? *) ":        "invalid schedule",
		"at(2026-01-01T00:00:00)":   "invalid schedule",
		"cron(0 2 * * 1)":           "has 5 fields",
		"cron(0 0 0 2 * * ? *)":     "has 8 fields",
		"cron(* 0 2 * * ? *)":       `invalid second "*"`,
		"cron(0 2 * * * *)":         "must be ?",
		"cron(0 2 ? * ? *)":         "must be ?",
		"cron(60 2 * * ? *)":        `invalid minute "60"`,
		"cron(0 24 * * ? *)":        `invalid hour "24"`,
		"cron(0 -2 * * ? *)":        `invalid hour "-2"`,
		"cron(0 2,, * * ? *)":       `invalid hour ""`,
		"cron(0 2 * * ? 2030-2028)": `"2030-2028" ends before it starts`,
		"cron(0 2 L-31 * ? *)":      `invalid day of the month "L-31"`,
		"cron(0 2 L- * ? *)":        `invalid day of the month "L-"`,
		"cron(0 2 L2 * ? *)":        `invalid day of the month "L2"`,
		"cron(0 */0 * * ? *)":       `invalid hour "*/0"`,
		"cron(0 */ * * ? *)":        `invalid hour "*/"`,
		"cron(0 2 0 * ? *)":         `invalid day of the month "0"`,
		"cron(0 2 32W * ? *)":       `invalid day of the month "32W"`,
		"cron(0 2 W * ? *)":         `invalid day of the month "W"`,
		"cron(* 2 * * ? *)":         "more often than every 5 minutes",
		"cron(/4 * * * ? *)":        "more often than every 5 minutes",
		"cron(0 2 * 13 ? *)":        `invalid month "13"`,
		"cron(0 2 ? * 0 *)":         `invalid day of the week "0": expected 1 to 7, or SUN to SAT`,
		"cron(0 2 ? * 8 *)":         `invalid day of the week "8"`,
		"cron(0 2 ? * 2#6 *)":       `invalid day of the week "2#6"`,
		"cron(0 2 ? * 2# *)":        `invalid day of the week "2#"`,
		"cron(0 2 ? * 2-3#1 *)":     `invalid day of the week "2-3#1"`,
		"cron(0 2 ? * *L *)":        `invalid day of the week "*L"`,
		"cron(0 2 * * ? 2200)":      `invalid year "2200"`,
		"cron(0 2 30 2 ? *)":        "matches no future date",
		"cron(0 2 29 2 ? 2027)":     "matches no future date",
		"cron(0 2 * * ? 1970)":      "matches no future date", // the year is in the past
		"rate(1 days)":              "invalid rate expression",
		"rate(2 day)":               "invalid rate expression",
		"rate(213504 days)":         "is not between",
		"rate(0 days)":              "invalid rate expression",
		"rate(1 week)":              "invalid rate expression",
		"rate(4 minutes)":           "is not between",
		"rate(367 days)":            "is not between",
		"rate(999999 days)":         "is not between",
	} {
		if _, err := Parse(expression, "", time.Date(1971, 1, 1, 0, 0, 0, 0, time.UTC)); fleet.KindOf(err) != fleet.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want %q", expression, err, want)
		}
	}
	for _, zone := range []string{"Local", "Mars/Olympus", "../etc/passwd", "CEST", "localtime"} {
		if _, err := Parse("cron(0 2 * * ? *)", zone, time.Unix(0, 0)); fleet.KindOf(err) != fleet.Invalid || !strings.Contains(err.Error(), "unknown time zone") {
			t.Errorf("zone %q: %v", zone, err)
		}
	}
	if _, err := Parse("rate(1 day)", "UTC", time.Unix(0, 0)); fleet.KindOf(err) != fleet.Invalid {
		t.Errorf("a rate in a time zone: %v", err)
	}
}

// TestAgainstModel compares with a model that reads the wall clock every minute, and fires for
// everything due since the latest wall time it has seen.
func TestAgainstModel(t *testing.T) {
	testcheck.Long(t)
	at := func(h, m int) func(time.Time) bool {
		return func(w time.Time) bool { return w.Hour() == h && w.Minute() == m }
	}
	days := []struct {
		text string
		on   func(time.Time) bool
	}{
		{"* * ?", func(time.Time) bool { return true }},
		{"*/3 * ?", func(w time.Time) bool { return w.Day()%3 == 1 }},
		{"L * ?", func(w time.Time) bool { return w.Add(24*time.Hour).Month() != w.Month() }},
		{"? * SUN,3", func(w time.Time) bool { return w.Weekday() == time.Sunday || w.Weekday() == time.Tuesday }},
		{"? MAR,10-11 1#2", func(w time.Time) bool {
			return (w.Month() == 3 || w.Month() == 10 || w.Month() == 11) && w.Weekday() == 0 && w.Day() > 7 && w.Day() < 15
		}},
		{"? * L", func(w time.Time) bool { return w.Weekday() == time.Saturday }},
		{"? * 1L", func(w time.Time) bool { return w.Weekday() == 0 && w.Add(7*24*time.Hour).Month() != w.Month() }},
	}
	clocks := []struct {
		text string
		at   func(time.Time) bool

		hourly bool
	}{
		{"0 2", at(2, 0), false}, {"30 2", at(2, 30), false}, {"0 30 1", at(1, 30), false}, {"59 23", at(23, 59), false}, {"0 0", at(0, 0), false},
		{"0/30 *", func(w time.Time) bool { return w.Minute()%30 == 0 }, true},
		{"7 1-3", func(w time.Time) bool { return w.Minute() == 7 && w.Hour() >= 1 && w.Hour() <= 3 }, false},
	}
	// Each span includes clock changes: at 02:00, at midnight, by half an hour, or by a whole day.
	for _, span := range []struct {
		zone string
		from time.Time
		days int
	}{
		{"Europe/Berlin", time.Date(2026, 3, 20, 0, 0, 0, 0, time.UTC), 14},
		{"Europe/Berlin", time.Date(2026, 10, 20, 0, 0, 0, 0, time.UTC), 14},
		{"America/New_York", time.Date(2027, 3, 10, 0, 0, 0, 0, time.UTC), 8},
		{"America/Havana", time.Date(2026, 3, 5, 0, 0, 0, 0, time.UTC), 8},
		{"America/Havana", time.Date(2026, 10, 29, 0, 0, 0, 0, time.UTC), 8},
		{"Australia/Lord_Howe", time.Date(2026, 4, 1, 0, 0, 0, 0, time.UTC), 8},
		{"Australia/Lord_Howe", time.Date(2026, 10, 1, 0, 0, 0, 0, time.UTC), 8},
		{"Pacific/Apia", time.Date(2011, 12, 27, 0, 0, 0, 0, time.UTC), 8},
		{"UTC", time.Date(2028, 2, 26, 0, 0, 0, 0, time.UTC), 8},
	} {
		zone, err := time.LoadLocation(span.zone)
		if err != nil {
			t.Fatal(err)
		}
		end := span.from.AddDate(0, 0, span.days)
		for _, day := range days {
			for _, clock := range clocks {
				expression := "cron(" + clock.text + " " + day.text + " *)"
				var want []time.Time
				seen := wallOf(span.from.Add(-time.Minute), zone)
				for now := span.from; !now.After(end); now = now.Add(time.Minute) {
					due := false
					for wall := wallOf(now, zone); seen.Before(wall); {
						seen = seen.Add(time.Minute)
						due = due || day.on(seen) && clock.at(seen)
					}
					if wall := wallOf(now, zone); due || clock.hourly && day.on(wall) && clock.at(wall) {
						want = append(want, now)
					}
				}
				s := parse(t, expression, span.zone)
				var got []time.Time
				for now := s.Next(span.from.Add(-time.Second)); !now.After(end); now = s.Next(now) {
					got = append(got, now)
				}
				if !slices.EqualFunc(got, want, time.Time.Equal) {
					t.Fatalf("%s in %s from %s:\ngot  %v\nwant %v", expression, span.zone, span.from, got, want)
				}
				for range testcheck.Size(4, 20) {
					now := span.from.Add(rand.N(end.Sub(span.from)))
					i, exact := slices.BinarySearchFunc(want, now, time.Time.Compare)
					if !exact {
						i--
					}
					if last := s.Last(now); i >= 0 && !last.Equal(want[i]) || i < 0 && last.After(span.from) {
						t.Fatalf("%s in %s, last at %s: %s", expression, span.zone, now, last)
					}
				}
			}
		}
	}
}

// wallOf returns the wall-clock time of t in zone, stored as UTC.
func wallOf(t time.Time, zone *time.Location) time.Time {
	l := t.In(zone)
	return time.Date(l.Year(), l.Month(), l.Day(), l.Hour(), l.Minute(), 0, 0, time.UTC)
}

// FuzzParse checks that an accepted schedule has a due time, and that Last and Next agree.
func FuzzParse(f *testing.F) {
	f.Add("cron(50-10/5 22-2 LW,L-2W,30-2 NOV-FEB ? *)", "UTC", int64(1_800_000_000))
	f.Add("cron(0/5 8-17 ? * 2-6,7#3,1L 2026-2030/2)", "Europe/Berlin", int64(1_800_000_000))
	f.Add("cron(0 2 1,15,L FEB-JUN ? *)", "", int64(1_800_000_000))
	f.Add("rate(12 hours)", "", int64(-5))
	f.Fuzz(func(t *testing.T, expression, zone string, unix int64) {
		s, err := Parse(expression, zone, time.Unix(0, 0))
		if err != nil {
			if fleet.KindOf(err) != fleet.Invalid {
				t.Fatal(err)
			}
			return
		}
		now := time.Unix(unix%(1<<32), 0)
		last, next := s.Last(now), s.Next(now)
		if last.After(now) || !next.IsZero() && !next.After(now) {
			t.Fatalf("%s at %s: last %s, next %s", expression, now, last, next)
		}
		if !next.IsZero() && !s.Last(next).Equal(next) {
			t.Fatalf("%s: Last(next) != next for %s", expression, next)
		}
	})
}
