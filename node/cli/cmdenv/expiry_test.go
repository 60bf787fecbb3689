package cmdenv

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// Fleet time is a year ahead of the user's clock. A duration must count from fleet time, while a
// date stays the user's, and is rejected if the voters would find it in the past.
func TestExpiryWhileFleetTimeIsAhead(t *testing.T) {
	now := time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC)
	fleetTime := now.AddDate(1, 0, 0)

	for text, want := range map[string]time.Time{
		"1h":         fleetTime.Add(time.Hour),
		"30d":        fleetTime.AddDate(0, 0, 30),
		"2029-03-31": time.Date(2029, 4, 1, 0, 0, 0, 0, time.UTC),
	} {
		if got, err := expiryAt(text, now, fleetTime); err != nil || got != want.Unix() {
			t.Errorf("--until %s ends at %s (%v), want %s", text, time.Unix(got, 0).UTC(), err, want)
		}
	}

	_, err := expiryAt("friday", now, fleetTime)
	testcheck.Error(t, err, fleet.Invalid, "in the past by fleet time")
}
