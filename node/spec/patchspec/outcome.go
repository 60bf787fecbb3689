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
	// An unknown compliance status matters less than what an installation has broken.
	onlyUnknown := r.Error != "" && r.Error == r.Unknown
	if onlyUnknown && r.harmedHost() {
		return r.worstFailure() + "; " + r.Error
	}
	return cmp.Or(r.Error, r.worstFailure())
}

// ServicesProblem describes the services that patching has left down, or returns "".
func (r *Report) ServicesProblem() string {
	if len(r.Stopped) == 0 {
		return ""
	}
	return ServicesDown + strings.Join(r.Stopped, ", ")
}

// harmedHost reports whether an installation has left the host drained, a service down or a package broken.
func (r *Report) harmedHost() bool {
	if r.Operation != Install {
		return false
	}
	hasDamage := slices.ContainsFunc(r.Patches, func(p Patch) bool { return p.Damage != Undamaged })
	return hasDamage || r.Drained != "" || len(r.Stopped) > 0
}

// worstFailure describes the most serious failure other than r.Error, or returns "".
func (r *Report) worstFailure() string {
	failed := r.Of(Failed)
	switch {
	case r.Drained != "":
		return r.Drained
	case r.Operation == Install && len(r.Stopped) > 0:
		return r.ServicesProblem()
	case r.Operation == Install && len(failed) > 0:
		// Of equals, MaxFunc returns the first, which Sort has made the most urgent patch.
		worst := slices.MaxFunc(failed, func(a, b Patch) int { return cmp.Compare(a.Damage, b.Damage) })
		return fmt.Sprintf("%s: %s%s", worst.Name, worst.Reason, andMore(len(failed)-1))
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
	if gap := r.snapshotGap(); gap != "" { // released voters find it only at the start
		remark.LeftCode = fleet.SnapshotIncomplete
		left = append(left, fleet.ReasonSnapshotGap+gap)
	}
	missing := slices.DeleteFunc(r.Of(Missing), func(p Patch) bool { return !p.Selected || r.Plan.IsUncarried(p.Name) })
	if len(missing) > 0 && !undo {
		why := cmp.Or(missing[0].Reason, "not installed")
		left = append(left, fmt.Sprintf("%s is missing (%s)%s", missing[0].Name, why, andMore(len(missing)-1)))
	}
	if r.Plan != nil && len(r.Plan.Kept) > 0 {
		left = append(left, r.Plan.Kept[0].Name+" was not undone"+andMore(len(r.Plan.Kept)-1))
	}
	if len(r.Reboot) > 0 {
		if len(left) == 0 {
			remark.LeftCode = fleet.RebootPending
		}
		left = append(left, fleet.ReasonNeedsReboot+" ("+r.Reboot[0]+")")
	}
	if len(r.Restart) > 0 {
		left = append(left, textlist.Abbreviate(r.Restart)+" must be restarted")
	}

	remark.Left = strings.Join(left, ", ")
	return remark
}

// snapshotGap describes what the host's snapshot could not supply, or returns "".
func (r *Report) snapshotGap() string {
	if r.Plan == nil {
		return ""
	}

	var gaps []string
	if r.Plan.LeftOut != "" {
		gaps = append(gaps, r.Plan.LeftOut)
	}
	for _, p := range r.Of(Missing) {
		if r.Plan.IsUncarried(p.Name) {
			gaps = append(gaps, p.Reason)
		}
	}
	if len(gaps) == 0 {
		return ""
	}
	return gaps[0] + andMore(len(gaps)-1)
}
