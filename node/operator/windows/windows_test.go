package windows

import (
	"maps"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/window"
)

// A one-off window can be put again after its time only while its schedule is unchanged.
func TestAttributes(t *testing.T) {
	const then, now = "2027-01-01T00:00:00Z", "2027-06-01T00:00:00Z"
	stored := fleet.Window{Schedule: "at(2027-03-01T02:00:00)", Duration: "1h"}
	content, err := window.Encode(&stored)
	if err != nil {
		t.Fatal(err)
	}
	old := fleet.DefinitionView{Version: 1, Attributes: map[string]string{window.SinceAttribute: then, fleet.OwnerAttribute: "patcher"}}
	old.SetBytes(content)
	removed, longer, moved := old, stored, stored
	removed.Removed, longer.Duration, moved.ScheduleTimezone = true, "2h", "Europe/Berlin"
	clock, err := time.Parse(time.RFC3339, now)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		old                         *fleet.DefinitionView
		w                           fleet.Window
		owner, wantSince, wantOwner string
	}{
		"new":           {nil, stored, "", now, ""},
		"removed":       {&removed, stored, "", now, ""},
		"unchanged":     {&old, stored, "", then, "patcher"},
		"same schedule": {&old, longer, "other", then, "other"},
		"new schedule":  {&old, moved, "", now, "patcher"},
	} {
		want := map[string]string{window.SinceAttribute: c.wantSince}
		if c.wantOwner != "" {
			want[fleet.OwnerAttribute] = c.wantOwner
		}
		if c.old != &old { // a stored window keeps its meaning
			want[window.TurnsAttribute] = "true"
		}
		got := Attributes(c.old, &c.w, c.owner, clock)
		if !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
		if _, err := window.CalendarOf(&c.w, window.Since(got, clock.UnixNano())); (err == nil) != (c.wantSince == then) {
			t.Errorf("%s: validating the schedule returned %v", name, err)
		}
	}
}
