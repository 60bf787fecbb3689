package association

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

var since = time.Date(2027, 1, 1, 0, 10, 0, 0, time.UTC)

func TestHostsAreSpread(t *testing.T) {
	for expression, want := range map[string]struct{ period, spread time.Duration }{
		"rate(1 minute)":       {time.Minute, time.Minute},
		"Rate (30 Minutes)":    {30 * time.Minute, 30 * time.Minute},
		"rate(7 days)":         {7 * 24 * time.Hour, 7 * 24 * time.Hour},
		"cron(0 2 * * ? *)":    {24 * time.Hour, MaxSpread},
		"cron(0/10 * * * ? *)": {10 * time.Minute, 150 * time.Second},
	} {
		tt, err := TimetableOf(Schedule{Expression: expression}, since)
		testcheck.NoError(t, err)
		var times []time.Time
		for i := range 200 {
			host := fleet.NodeID(fmt.Sprint("host", i))
			first := tt.Next(host, "a", since)
			// The next run is exactly one period after the first, regardless of when the first one finished.
			if second := tt.Next(host, "a", first.Add(want.period/3)); second.Sub(first) != want.period || !tt.Next(host, "a", first).Equal(second) {
				t.Fatalf("%s: %s follows %s", expression, second, first)
			}
			times = append(times, first)
		}
		slices.SortFunc(times, time.Time.Compare)
		if spread := times[len(times)-1].Sub(times[0]); spread >= want.spread || spread < want.spread*9/10 {
			t.Errorf("%s is spread over %s, want %s", expression, spread, want.spread)
		}
	}
}

func TestOneRunOnEachDayOfAYearWithDST(t *testing.T) {
	tt, err := TimetableOf(Schedule{Expression: "cron(30 2 * * ? *)", Timezone: "Europe/Berlin"}, since)
	testcheck.NoError(t, err)
	at := since
	for day := 1; day <= 365; day++ {
		if at = tt.Next("host", "a", at); at.YearDay() != day || at.Hour() != 2 && day != 87 { // March 28 has no 02:30
			t.Fatalf("run %d is at %s", day, at)
		}
	}
}

func TestInvalidSchedules(t *testing.T) {
	for s, part := range map[Schedule]string{
		{}:                                      "boot or once",
		{Expression: "daily"}:                   "boot or once",
		{Expression: "at(2027-03-01T02:00:00)"}: "cannot use at",
		{Expression: "rate(0 minutes)"}:         "Schedule",
		{Expression: "cron(0 2 * * ? 2020)"}:    "matches no time",
		{Expression: "once", OnlyAtCron: true}:  "ApplyOnlyAtCronInterval",
		{Expression: "boot", Timezone: "UTC"}:   "ScheduleTimezone",
		{Expression: "rate(1 day)", Offset: 1}:  "ScheduleOffset",
	} {
		_, err := TimetableOf(s, since)
		testcheck.Error(t, err, fleet.Invalid, part)
	}
}
