package patchspec

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/textlist"
)

// The result of a scan or installation in one line, which the host signs.

// ServicesDown starts the Problem of an installation that has left services down.
const ServicesDown = "services that ran before do not run: "

// Problem is why an operation did not succeed, or "". Missing patches do not fail a scan.
func (r *Report) Problem() string {
	failed := r.Of(Failed)
	switch {
	case r.Error != "":
		return r.Error
	case r.Drained != "":
		return r.Drained
	case r.Operation == Install && len(r.Stopped) > 0:
		return ServicesDown + strings.Join(r.Stopped, ", ")
	case r.Operation == Install && len(failed) > 0:
		return fmt.Sprintf("%s: %s%s", failed[0].Name, failed[0].Reason, andMore(len(failed)-1))
	}
	return ""
}

func andMore(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(", and %d more", n)
}

// Remark is what a successful installation has left undone.
func (r *Report) Remark(undo bool) fleet.PatchRemark {
	remark := fleet.PatchRemark{Canary: r.Canary, Rebooted: r.Rebooted, Unmatched: r.Unmatched}

	var left []string
	missing := slices.DeleteFunc(r.Of(Missing), func(p Patch) bool { return !p.Selected })
	if len(missing) > 0 && !undo {
		why := cmp.Or(missing[0].Reason, "not installed")
		left = append(left, fmt.Sprintf("%s is missing (%s)%s", missing[0].Name, why, andMore(len(missing)-1)))
	}
	if r.Plan != nil && len(r.Plan.Kept) > 0 {
		left = append(left, r.Plan.Kept[0].Name+" was not undone"+andMore(len(r.Plan.Kept)-1))
	}
	if len(r.Reboot) > 0 {
		left = append(left, fleet.ReasonNeedsReboot+" ("+r.Reboot[0]+")")
	}
	if len(r.Restart) > 0 {
		left = append(left, textlist.Abbreviate(r.Restart)+" must be restarted")
	}

	remark.Left = strings.Join(left, ", ")
	return remark
}
