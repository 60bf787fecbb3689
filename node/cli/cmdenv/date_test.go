package cmdenv

import (
	"testing"
	"time"
)

// TestParseEnd checks expiry parsing. A date without a time includes the whole day.
func TestParseEnd(t *testing.T) {
	zone := time.FixedZone("here", 2*3600)
	now := time.Date(2026, 12, 30, 15, 4, 5, 0, zone) // a Wednesday
	for text, want := range map[string]string{
		"2027-03-31": "2027-04-01 00:00:00", "2027-3-31": "2027-04-01 00:00:00", "2027/03/31": "2027-04-01 00:00:00",
		"31.3.2027": "2027-04-01 00:00:00", "31.03.2027": "2027-04-01 00:00:00", " 31 mar 2027 ": "2027-04-01 00:00:00",
		"March 31, 2027": "2027-04-01 00:00:00", "31 December 2026": "2027-01-01 00:00:00",
		"2027-03-31 18:00": "2027-03-31 18:00:00", "2027-03-31T18:00:09": "2027-03-31 18:00:09", "2027-03-31T18:00:00Z": "2027-03-31 20:00:00",
		"2027-03-31 18:00:00Z": "2027-03-31 20:00:00", "2027-03-31 18:00:00+01:00": "2027-03-31 19:00:00",
		"36h": "2027-01-01 03:04:05", "2d": "2027-01-01 15:04:05",
		"today": "2026-12-31 00:00:00", "Tomorrow": "2027-01-01 00:00:00", "FRIDAY": "2027-01-02 00:00:00", "wed": "2026-12-31 00:00:00",
		"3/4/2027": "", "2027-02-30": "", "soon": "", "": "", "-3d": "",
	} {
		got := ""
		if end, ok := parseEnd(text, now); ok {
			got = end.In(zone).Format(time.DateTime)
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
