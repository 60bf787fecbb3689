package ssmpatching

import (
	"math"
	"testing"
	"time"

	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

func TestPatchStateOfOfflineHost(t *testing.T) {
	for name, tt := range map[string]struct {
		report          patchspec.Report
		online, offline [3]int // missing, pending a reboot, failed
	}{
		"clean":          {patchspec.Report{}, [3]int{0, 0, 0}, [3]int{0, 0, 1}},
		"missing":        {patchspec.Report{Counts: map[patchspec.State]int{patchspec.Missing: 3}}, [3]int{3, 0, 0}, [3]int{3, 0, 0}},
		"needs a reboot": {patchspec.Report{Reboot: []string{"kernel"}}, [3]int{0, 1, 0}, [3]int{0, 1, 1}},
		"error":          {patchspec.Report{Error: "a script failed"}, [3]int{0, 0, 1}, [3]int{0, 0, 1}},
	} {
		tt.report.Product = "Debian12"
		for offline, want := range map[bool][3]int{false: tt.online, true: tt.offline} {
			host := patching.Host{Report: &tt.report, Silent: offline}
			s := host.InstanceState()
			if got := [3]int{s.MissingCount, *s.InstalledPendingRebootCount, s.FailedCount}; got != want {
				t.Errorf("%s, offline %v: got %v, want %v", name, offline, got, want)
			}
		}
	}
}

func TestHostsCannotReportValuesOutOfRange(t *testing.T) {
	host := patching.Host{
		Report: &patchspec.Report{
			Ended:  time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
			Counts: map[patchspec.State]int{patchspec.Missing: math.MaxInt, patchspec.Failed: -1},
		},
	}
	s := host.InstanceState()
	if s.OperationEndTime != math.MaxUint32 || s.MissingCount != math.MaxInt32 || s.FailedCount != 0 {
		t.Errorf("got the time %v, %d missing and %d failed", s.OperationEndTime, s.MissingCount, s.FailedCount)
	}
	if p := catalogPatchOf("Debian12", &patchspec.Patch{Name: "a", Offered: "99999999999:1-1"}); p.Epoch > math.MaxInt32 {
		t.Errorf("got the epoch %d", p.Epoch)
	}
}
