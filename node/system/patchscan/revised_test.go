package patchscan

import (
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// A host scans daily from some day on. The advisory was issued on day 0, and is saved again every day
// until another day. The baseline waits for 7 days.
func TestWaitForRevisedAdvisory(t *testing.T) {
	b, err := definition.ParseBaseline([]byte("OperatingSystem: ROCKY_LINUX\nApprovalRules: [{ApproveAfterDays: 7}]"))
	testcheck.NoError(t, err)
	day := func(n int) time.Time { return time.Date(2026, 12, 1+n, 0, 0, 0, 0, time.UTC) }

	for _, c := range []struct {
		name                               string
		firstScan, published, revisedUntil int
		wantApproved                       int
	}{
		{name: "saved again for 14 days", firstScan: 0, published: 0, revisedUntil: 14, wantApproved: 7},
		{name: "package added on day 30", firstScan: 0, published: 30, revisedUntil: 40, wantApproved: 37},
		{name: "first scan long after the revision", firstScan: 30, published: 30, revisedUntil: 5, wantApproved: 30},
	} {
		seen := FirstSeen{}
		approved := -1
		for today := c.firstScan; today < 60 && approved < 0; today++ {
			f := offering("ssl")
			if today >= c.published {
				f = offering("ssl 1.1!")
				f.Fixes["ssl.all"][0].Released = day(0)
				f.Fixes["ssl.all"][0].Revised = day(min(today, c.revisedUntil))
			}

			var r patchspec.Report
			f.Decide(&r, b, nil, seen, day(today))
			if r.Counts[patchspec.Missing] > 0 {
				approved = today
			}
		}

		if approved != c.wantApproved {
			t.Errorf("%s: approved on day %d, want %d", c.name, approved, c.wantApproved)
		}
	}
}
