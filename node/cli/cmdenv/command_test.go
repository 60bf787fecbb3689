package cmdenv

import (
	"testing"
	"time"
)

func TestParseWhen(t *testing.T) {
	now := time.Date(2026, 7, 7, 12, 0, 0, 0, time.FixedZone("x", 7200)) // a Tuesday
	for text, want := range map[string]string{
		"2h": "2026-07-07T08:00:00Z", "90": "", "90s": "2026-07-07T09:58:30Z", "7d": "2026-06-30T10:00:00Z", "2h ago": "2026-07-07T08:00:00Z",
		"2026-07-07": "2026-07-06T22:00:00Z", "7.7.2026": "2026-07-06T22:00:00Z", "7 July 2026": "2026-07-06T22:00:00Z", "Jul 7, 2026": "2026-07-06T22:00:00Z",
		"2026-07-07T09:30": "2026-07-07T07:30:00Z", "2026-07-07 09:30:05": "2026-07-07T07:30:05Z", "2026-07-07T09:30:00Z": "2026-07-07T09:30:00Z",
		"2026-07-07 09:30:00+01:00": "2026-07-07T08:30:00Z",
		"yesterday":                 "2026-07-05T22:00:00Z", "Today": "2026-07-06T22:00:00Z", "monday 9:30": "2026-07-06T07:30:00Z", "tue": "2026-07-06T22:00:00Z",
		"9:30": "2026-07-07T07:30:00Z", "yesterday 3pm": "2026-07-06T13:00:00Z", "now": "2026-07-07T10:00:00Z",
		"": "", "-5m": "", "0": "", "2026-13-01": "", "07/08/2026": "", "soon": "", "25:00": "",
	} {
		got, err := ParseWhen("since", text, now, false)
		if (err != nil) != (want == "") || err == nil && got.UTC().Format(time.RFC3339) != want {
			t.Errorf("%q: got %v, %v; want %s", text, got, err, want)
		}
	}
	if got, err := ParseWhen("until", "yesterday", now, true); err != nil || got.UTC().Format(time.RFC3339) != "2026-07-06T22:00:00Z" {
		t.Errorf("until yesterday: %v, %v", got, err)
	}
}
