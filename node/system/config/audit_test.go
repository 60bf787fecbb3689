package config

import (
	"testing"
	"time"
)

func TestParseRetention(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"1d": day, "730d": 730 * day, "36500d": 36500 * day,
		"": 0, "30": 0, "0d": 0, "-1d": 0, "1y": 0, "24h": 0, "1.5d": 0, "36501d": 0,
	} {
		if got, err := parseRetention(text); got != want || (err == nil) != (want != 0) {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
}
