package patch

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// A run is interrupted before it can watch the services that the last run left down. They stay in
// the report, each once and with its newest state.
func TestInterruptedRunKeepsStoppedServices(t *testing.T) {
	w := &worker{
		saved:  &Saved{Last: &patchspec.Report{Stopped: []string{"db (failed)", "web (failed)"}}},
		report: &patchspec.Report{Stopped: []string{"web (inactive)"}},
	}

	w.keepReportedServices()

	if want := []string{"web (inactive)", "db (failed)"}; !slices.Equal(w.report.Stopped, want) {
		t.Errorf("got %q, want %q", w.report.Stopped, want)
	}
}

// A reboot after a scan makes the scan out of date, but only if it had found old code running.
func TestRebootOutdatesAScan(t *testing.T) {
	scanned := time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC)

	tests := []struct {
		name      string
		reboot    []string
		booted    time.Time
		wantStale bool
	}{
		{"the reboot has happened", []string{"kernel"}, scanned.Add(time.Hour), true},
		{"the reboot is still needed", []string{"kernel"}, scanned.Add(-time.Hour), false},
		{"no reboot was needed", nil, scanned.Add(time.Hour), false},
	}
	for _, tt := range tests {
		// The boot time of a Windows host is the easiest to set.
		watch := &packageWatch{tools: &pkgtool.Tools{Windows: &pkgtool.WindowsHost{Boot: tt.booted}}}
		last := &patchspec.Report{Product: "Windows", Format: patchspec.ScanFormat, Ended: scanned, Reboot: tt.reboot}

		reason := watch.staleReason(t.Context(), &Saved{Last: last}, "", scanned.Add(2*time.Hour))

		if strings.Contains(reason, "rebooted") != tt.wantStale {
			t.Errorf("%s: got the reason %q, want stale to be %t", tt.name, reason, tt.wantStale)
		}
	}
}
