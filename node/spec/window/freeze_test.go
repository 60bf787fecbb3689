package window

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
)

func sampleFreeze() *fleet.Freeze {
	berlin := time.FixedZone("", 3600)
	return &fleet.Freeze{Description: "Year end", Windows: []string{"db", "prod-*"}, Periods: []fleet.FreezePeriod{
		{From: time.Date(2027, 12, 20, 0, 0, 0, 0, berlin), Until: time.Date(2028, 1, 4, 0, 0, 0, 0, berlin), Summary: "Holidays"},
		{From: time.Date(2027, 6, 1, 18, 0, 0, 0, time.UTC), Until: time.Date(2027, 6, 2, 6, 0, 0, 0, time.UTC)},
	}}
}

func TestStoredFreeze(t *testing.T) { checkStored(t, "freeze.json", sampleFreeze(), ParseFreeze) }

func TestBadFreezes(t *testing.T) {
	for _, c := range [][3]string{
		{`{"Windows":[""]}`, "Windows", "invalid name"},
		{`{"Windows":["prod-["]}`, "Windows", "invalid name"},
		{`{"Windows":["a, b"]}`, "Windows", "invalid name"},
		{`{"Description":"` + strings.Repeat("x", maxDescription+1) + `"}`, "Description", "exceed"},
		{`{"Periods":[{"Until":"2027-01-01T00:00:00Z"}]}`, "period 1: From", "required"},
		{`{"Periods":[{"From":"2027-01-01T00:00:00Z"}]}`, "period 1: Until", "after From"},
		{`{"Periods":[{"From":"2027-01-01T00:00:00Z","Until":"2027-01-01T01:00:00+01:00"}]}`, "period 1: Until", "after From"},
	} {
		_, err := ParseFreeze([]byte(c[0]))
		wantField(t, err, c[1], c[2])
	}
}

func TestFrozen(t *testing.T) {
	f := sampleFreeze()
	first, second := &f.Periods[0], &f.Periods[1]
	for _, c := range []struct {
		window string
		at     time.Time
		want   *fleet.FreezePeriod
	}{
		{"db", first.From.Add(-time.Nanosecond), nil},
		{"db", first.From, first},
		{"prod-web", first.Until.Add(-time.Nanosecond), first},
		{"prod-web", first.Until, nil},
		{"prod-", second.From, second},
		{"db2", first.From, nil},
		{"preprod-web", first.From, nil},
	} {
		if got := Frozen(f, c.window, c.at); got != c.want {
			t.Errorf("%s at %s: %v; want %v", c.window, c.at, got, c.want)
		}
	}
	if f.Windows = nil; Frozen(f, "any", first.From) != first {
		t.Error("a freeze without Windows must cover every window")
	}
}

func FuzzParseFreeze(f *testing.F) { fuzzStored(f, sampleFreeze(), ParseFreeze) }
