package patching

import (
	"testing"

	"fleet/node/spec/patchspec"
)

// A digest shows that a host is out of service, and what it last reported, even while it is offline.
func TestDigestOfOfflineHost(t *testing.T) {
	missing := map[patchspec.State]int{patchspec.Missing: 1}
	tests := []struct {
		name         string
		report       patchspec.Report
		lastVerdict  string
		outOfService bool
	}{
		{"patched", patchspec.Report{}, Compliant, false},
		{"not patched", patchspec.Report{Counts: missing}, NonCompliant, false},
		{"drained", patchspec.Report{Drained: "the --after script failed", Counts: missing}, NonCompliant, true},
		{"with a stopped service", patchspec.Report{Stopped: []string{"shop.service"}}, NonCompliant, true},
	}
	for _, tt := range tests {
		tt.report.Product = "Debian12"

		got := digestOf(&Host{Report: &tt.report, Silent: true}, false)

		want := HostDigest{Verdict: Unknown, Scanned: true, LastVerdict: tt.lastVerdict, OutOfService: tt.outOfService}
		if got != want {
			t.Errorf("%s: got %+v, want %+v", tt.name, got, want)
		}
	}
}
