package window

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
)

// TestYear compares a year of runs with a table that an independent reference generated.
func TestYear(t *testing.T) {
	table, err := os.ReadFile("testdata/year.txt")
	if err != nil {
		t.Fatal(err)
	}
	since := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	end := since.AddDate(1, 0, 0)
	cases := strings.Split(string(table), "\n{")[1:]
	if len(cases) == 0 {
		t.Fatal("the table is empty")
	}
	for _, text := range cases {
		head, rest, _ := strings.Cut("{"+text, "\n")
		want := strings.Fields(strings.NewReplacer("*", "", "~", "").Replace(rest))
		var w fleet.Window
		if err := decode([]byte(head), &w, document.MaxContent); err != nil {
			t.Fatal(err)
		}
		calendar, err := CalendarOf(&w, since)
		if err != nil {
			t.Errorf("%s: %v", head, err)
			continue
		}
		var got []string
		for last, due := since, calendar.Next(since); !due.IsZero() && due.Before(end) && len(got) <= len(want); last, due = due, calendar.Next(due) {
			got = append(got, due.Format(time.RFC3339Nano))
			for _, between := range []time.Time{last.Add(time.Nanosecond), last.Add(due.Sub(last) / 2), due.Add(-time.Nanosecond)} {
				if next := calendar.Next(between); !next.Equal(due) {
					t.Errorf("%s after %s: %s; want %s", head, between, next, due)
				}
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s:\ngot  %v\nwant %v", head, got, want)
		}
	}
}
