package freezes

import (
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/window"
)

func TestSkippedRuns(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2027, 1, n, 0, 0, 0, 0, time.UTC) }
	calendar, err := window.CalendarOf(&fleet.Window{Schedule: "cron(0 0 * * ? *)"}, day(1))
	if err != nil {
		t.Fatal(err)
	}
	// The periods are out of order; one has ended, one has begun, and two overlap.
	f := &fleet.Freeze{Periods: []fleet.FreezePeriod{
		{From: day(11), Until: day(13)}, {From: day(2), Until: day(3)}, {From: day(10), Until: day(12)}, {From: day(4), Until: day(7)},
	}}
	want := []time.Time{day(6), day(10), day(11), day(12)}
	if got := runsIn(calendar, Remaining(f, day(5)), day(5)); !slices.EqualFunc(got, want, time.Time.Equal) {
		t.Errorf("got %v; want %v", got, want)
	}
	if got := runsIn(calendar, []fleet.FreezePeriod{{From: day(1), Until: day(300)}}, day(5)); len(got) != MaxSkipped {
		t.Errorf("counted %d runs", len(got))
	}
}
