package upgradecheck

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
)

// stopping returns a rule that stops one window.
func stopping(level uint32, window string) rule {
	return rule{level, func(_ context.Context, _ *client.Client, r *Report) error {
		r.Stops = append(r.Stops, Stop{Type: "window", Name: window})
		return nil
	}}
}

// withFleetToUpgrade runs a fleet that is one feature level below this release.
func withFleetToUpgrade(t *testing.T, test func(f *sim.Fleet, admin *client.Client)) {
	sim.Run(t, 1, 0, sim.Options{Levels: map[string]uint32{"n1": entry.MaxLevel - 1}}, func(f *sim.Fleet) {
		admin := f.Client()
		defer admin.Close()
		test(f, admin)
	})
}

func checkReport(t *testing.T, name string, r Report, stops []string, gap string) {
	t.Helper()
	var got []string
	for _, stop := range r.Stops {
		got = append(got, stop.Name)
	}
	if !slices.Equal(got, stops) {
		t.Errorf("%s: got the stops %q, want %q", name, got, stops)
	}

	switch {
	case gap == "" && len(r.NotChecked) > 0:
		t.Errorf("%s: got the gaps %v, want none", name, r.NotChecked)
	case gap != "" && (len(r.NotChecked) != 1 || !strings.Contains(r.NotChecked[0].Message, gap)):
		t.Errorf("%s: got the gaps %v, want one with %q", name, r.NotChecked, gap)
	}
}

func TestOnlyRulesOfUpcomingLevelsApply(t *testing.T) {
	rules := []rule{stopping(entry.MaxLevel-1, "in force"), stopping(entry.MaxLevel, "upcoming")}

	withFleetToUpgrade(t, func(f *sim.Fleet, admin *client.Client) {
		for _, tt := range []struct {
			binary string
			level  uint32
			stops  []string
			gap    string
		}{
			{"the fleet's release", entry.MaxLevel - 1, nil, ""},
			{"this release", entry.MaxLevel, []string{"upcoming"}, ""},
			{"a newer release", entry.MaxLevel + 1, []string{"upcoming"}, "older than the binary"},
			{"an unknown release", 0, []string{"upcoming"}, "cannot run the binary"},
		} {
			checkReport(f.T, tt.binary, run(f.T.Context(), admin, tt.level, rules), tt.stops, tt.gap)
		}
	})
}

func TestFailedRuleIsAGap(t *testing.T) {
	failing := rule{entry.MaxLevel, func(context.Context, *client.Client, *Report) error {
		return errors.New("cannot read the windows")
	}}
	rules := []rule{failing, stopping(entry.MaxLevel, "nightly")}

	withFleetToUpgrade(t, func(f *sim.Fleet, admin *client.Client) {
		report := run(f.T.Context(), admin, entry.MaxLevel, rules)
		checkReport(f.T, "after a failed rule", report, []string{"nightly"}, "cannot read the windows")
	})
}
