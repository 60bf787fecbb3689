package patchspec

import (
	"testing"
	"time"

	"fleet/node/spec/definition"
)

func TestApproval(t *testing.T) {
	b := &definition.Baseline{Approved: []string{"tzdata", "CVE-2026-1"}}
	for _, c := range []struct {
		Patch
		want, day string
	}{
		{Patch{Name: "ssl.all", Level: "HIGH"}, "APPROVED", ""},
		{Patch{Name: "ssl.all", Level: "HIGH", IDs: []string{"CVE-2026-1"}}, "EXPLICIT_APPROVED", ""},
		{Patch{Name: "tzdata.all", Level: "LOW", Reason: HeldReason}, "EXPLICIT_APPROVED", ""},
		{Patch{Name: "nginx.all", Reason: RejectedReason}, "EXPLICIT_REJECTED", ""},
		{Patch{Name: "vim.all", Reason: UnapprovedReason}, "", ""},
		{Patch{Name: "vim.all", Reason: ApprovedFromPrefix + "2027-01-05 on"}, "PENDING_APPROVAL", "2027-01-05"},
	} {
		if got, from := c.Approval(b); got != c.want || from.IsZero() != (c.day == "") || c.day != "" && from.Format(time.DateOnly) != c.day {
			t.Errorf("%+v: got %q from %s, want %q from %q", c.Patch, got, from, c.want, c.day)
		}
	}
}
