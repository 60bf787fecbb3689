package patchscan

import (
	"fmt"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
)

// UncoveredNotes counts the pending updates that no rule approves, in a report that Decide has filled
// in. They do not affect compliance, but vendors' advisories are incomplete. Security fixes are left
// out, because Report.Security counts them. It also counts the snaps.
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
		notes = append(notes, "no advisory lists "+count(unlisted, "pending update")+", which may include security fixes")
	}
	if others > 0 {
		notes = append(notes, patchspec.UncoveredNote+count(others, "pending update"))
	}
	if len(r.Snaps) > 0 {
		notes = append(notes, patchspec.UncoveredNote+count(len(r.Snaps), "snap")+": "+textlist.Abbreviate(r.Snaps))
	}
	return notes
}

func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
