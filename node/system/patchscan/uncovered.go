package patchscan

import (
	"fmt"

	"fleet/node/spec/patchspec"
)

// UncoveredNotes counts the pending updates that no rule approves, in a report that Decide has filled
// in. They do not affect compliance, but vendors' advisories are incomplete. Security fixes are left
// out, because Report.Security counts them.
func UncoveredNotes(r *patchspec.Report) (notes []string) {
	var unlisted, others int
	for _, p := range r.Patches {
		switch {
		case p.Reason != patchspec.UnapprovedReason || p.Security():
		case p.Classification == "":
			unlisted++
		default:
			others++
		}
	}

	if unlisted > 0 {
		notes = append(notes, "no advisory lists "+pendingUpdates(unlisted)+", which may include security fixes")
	}
	if others > 0 {
		notes = append(notes, patchspec.UncoveredNote+pendingUpdates(others))
	}
	return notes
}

func pendingUpdates(n int) string {
	if n == 1 {
		return "1 pending update"
	}
	return fmt.Sprintf("%d pending updates", n)
}
