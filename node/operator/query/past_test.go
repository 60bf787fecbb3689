package query

import "testing"

// An age that is mistaken for a day is rounded up to that day's end, which hides changes.
func TestHasTimeOfDay(t *testing.T) {
	for text, want := range map[string]bool{
		"30h": true, "30h ago": true, " 30H ": true, "1h, 30m ago": true, "monday 9:30": true,
		"7d": false, "7d ago": false, "2w": false, "yesterday": false, "2026-11-30": false,
	} {
		if got := hasTimeOfDay(text); got != want {
			t.Errorf("hasTimeOfDay(%q) = %t, want %t", text, got, want)
		}
	}
}
